/** Sessions that are lent to the carrier's thread behave like all others. Here the connector's clock is the real one. */
import { randomBytes } from "node:crypto";
import { once } from "node:events";
import { readdirSync, readSync } from "node:fs";
import { setTimeout as pause } from "node:timers/promises";
import type { Worker } from "node:worker_threads";
import { afterEach, beforeEach, describe, expect, test } from "vitest";
import { Carrier, type CarrierThresholds } from "../../../../agent/connector/carrier/carrier.ts";
import { getDescriptor } from "../../../../agent/connector/socket-io.ts";
import { inTime, type Peer, readers, route, Stage } from "./peers.ts";

const AT_ONCE: CarrierThresholds = { chunks: 1, busyMs: 60_000, quietMs: 60_000 };
const SOON = { timeout: 10_000, interval: 2 };
const SHORT_PROOF_MS = 50;

let stage: Stage;
beforeEach(() => {
  stage = new Stage();
});
afterEach(() => stage.close());

const now = (): number => performance.now();

interface Session {
  client: Peer;
  backend: Peer;
}

async function exchange({ client, backend }: Session, text = "?"): Promise<void> {
  for (const [from, to] of [
    [client, backend],
    [backend, client],
  ] as const) {
    const count = to.count + text.length;
    from.say(text);
    await to.heard(count);
  }
}

/** A connector for writers and readers, and a way to sessions whose two flows are lent. */
async function busy(thresholds = AT_ONCE) {
  const note = (_fields: object, message: string): void => void stage.logged.push(message);
  const carrier = new Carrier({ info: note, warn: note }, thresholds);
  const { server, port: serverPort } = await stage.server();
  const { connector, port: readOnlyPort, readWritePort } = await stage.readOnlyConnector({ carriers: [carrier], now });
  connector.setRoutes([route(1, serverPort), readers(1, { db2: serverPort })], now());
  const untilLent = async (session: Session, flows = 2): Promise<void> => {
    await expect.poll(() => exchange(session).then(() => carrier.lent), SOON).toBe(flows);
  };
  const lent = async (port = readWritePort): Promise<Session> => {
    const flows = carrier.lent + 2;
    const session = await stage.session(port, server);
    await untilLent(session, flows);
    return session;
  };
  return { carrier, connector, server, serverPort, readOnlyPort, readWritePort, lent, untilLent };
}

describe("a session that a connector's forwarding thread (carrier) has taken over", () => {
  test("is forwarded while the connector's main thread hangs", async () => {
    const { lent } = await busy();
    const { client, backend } = await lent();
    const before = backend.count;
    const chunk = Buffer.alloc(64);
    client.say("question");
    const until = now() + SOON.timeout;
    let length = 0;
    while (length === 0 && now() < until) length = readAtOnce(backend, chunk);
    expect([backend.count - before, chunk.toString("latin1", 0, length)]).toEqual([0, "question"]);
  });

  test("passes a half-close on, and ends without an error", async () => {
    const { carrier, connector, lent } = await busy();
    const { client, backend } = await lent();
    client.socket.end("last");
    await inTime(backend.ended, "the client's end at the server");
    backend.socket.end("answer");
    expect(await inTime(client.closed, "the close of the client")).toEqual({ error: "" });
    expect([backend.text.slice(-4), client.text.slice(-6)]).toEqual(["last", "answer"]);
    await expect.poll(() => connector.report().active, SOON).toBe(0);
    expect([carrier.lent, stage.troubles]).toEqual([0, 0]);
  });

  test("reports at once that its server has reset it", async () => {
    const { carrier, lent } = await busy();
    const { client, backend } = await lent();
    const { trouble } = stage;
    backend.socket.resetAndDestroy();
    await trouble;
    await inTime(client.ended, "the end of the client");
    expect(stage.logged).toContain("a server failed a client");
    expect(carrier.lent).toBe(0);
  });

  test("ends at the server when its client is gone", async () => {
    const { connector, lent } = await busy();
    const { client, backend } = await lent();
    client.socket.resetAndDestroy();
    await inTime(backend.ended, "the end at the server");
    await expect.poll(() => connector.report().active, SOON).toBe(0);
  });

  test("loses no bytes when its client reads slowly, and returns to the forwarding thread once the client has caught up", async () => {
    const { carrier, lent, untilLent } = await busy();
    const session = await lent();
    const { client, backend } = session;
    const [before, rows] = [client.count, randomBytes(32 * 1_048_576)];
    client.socket.pause();
    backend.say(rows);
    await expect.poll(() => carrier.lent, SOON).toBe(1);
    client.socket.resume();
    await expect.poll(() => client.count, SOON).toBe(before + rows.length);
    expect(client.bytes.subarray(before).equals(rows)).toBe(true);
    await untilLent(session);
  });

  // Spec: DOOR-2
  test("pauses in both directions when its route proof expires, and continues with the next proof", async () => {
    const { carrier, connector, serverPort, readOnlyPort, lent } = await busy();
    const { client, backend } = await lent(readOnlyPort);
    const counts = () => [backend.count, client.count];
    const [up = 0, down = 0] = counts();
    connector.setRoute(readers(1, { db2: serverPort }, SHORT_PROOF_MS), now());
    await pause(SHORT_PROOF_MS + 5);
    client.say("COMMIT");
    backend.say("done");
    await expect.poll(() => carrier.lent, SOON).toBe(0);
    await stage.settled();
    expect(counts()).toEqual([up, down]);
    connector.setRoute(readers(1, { db2: serverPort }), now());
    expect((await backend.heard(up + 6)).slice(up)).toBe("COMMIT");
    expect((await client.heard(down + 4)).slice(down)).toBe("done");
  });

  test("stays on the carrier while its proof is renewed", async () => {
    const { carrier, connector, serverPort, readOnlyPort, lent } = await busy();
    // The thread runs, so the next session is lent soon.
    await lent();
    const endMs = now() + 1_500;
    connector.setRoute(readers(1, { db2: serverPort }, 1_500), now());
    const session = await lent(readOnlyPort);
    connector.setRoute(readers(1, { db2: serverPort }), now());
    await pause(endMs - now() + 5);
    await exchange(session);
    expect(carrier.lent).toBe(4);
  });

  // Spec: DOOR-3
  test("is cut at once when a new epoch begins, and its connection to the server is reset", async () => {
    const { carrier, connector, lent } = await busy();
    const { client, backend } = await lent();
    connector.setRoute(route(2, null), now());
    expect(carrier.lent).toBe(0);
    expect(await inTime(backend.closed, "the reset")).toEqual({ error: "ECONNRESET" });
    await inTime(client.ended, "the end of the client");
  });
});

// Spec: DOOR-3
test("a session that is cut under load on a forwarding thread leaks no bytes to a session that reuses its file descriptors", async () => {
  const { carrier, connector, server, serverPort, readWritePort, untilLent } = await busy();
  for (let epoch = 1; epoch <= 20; epoch += 1) {
    const sessions: Session[] = [];
    for (let each = 0; each < 4; each += 1) {
      const session = await stage.session(readWritePort, server);
      sessions.push(session);
      await untilLent(session, 2 * sessions.length);
    }
    for (const { client, backend } of sessions) {
      expect(client.text + backend.text).not.toContain("!");
      for (let each = 0; each < 50; each += 1) for (const peer of [client, backend]) peer.say("!");
    }
    connector.setRoute(route(epoch + 1, serverPort), now());
    await expect.poll(() => carrier.lent, SOON).toBe(0);
  }
});

test("two busy sessions are spread over the connector's two forwarding threads", async () => {
  const carriers = [0, 1].map(() => new Carrier({ info: () => {}, warn: () => {} }, AT_ONCE));
  const { server, port: serverPort } = await stage.server();
  const { connector, port } = await stage.connector({ carriers, now });
  connector.setRoute(route(1, serverPort), now());
  const sessions = [await stage.session(port, server), await stage.session(port, server)];
  const lentFlows = async (): Promise<number[]> => {
    for (const session of sessions) await exchange(session);
    return carriers.map(({ lent }) => lent);
  };
  await expect.poll(lentFlows, SOON).toEqual([2, 2]);
});

describe("a connector's forwarding thread (carrier)", () => {
  test("is not started for a session that has little traffic", async () => {
    const { carrier, server, readWritePort } = await busy({ ...AT_ONCE, chunks: 4, busyMs: 1 });
    const session = await stage.session(readWritePort, server);
    const threads = readdirSync("/proc/self/task").length;
    for (let each = 0; each < 30; each += 1) await exchange(session).then(() => pause(3));
    expect([carrier.lent, readdirSync("/proc/self/task").length]).toEqual([0, threads]);
  });

  test("exits when idle, leaves its sessions open, and is started again on demand", async () => {
    const { carrier, lent, untilLent } = await busy({ ...AT_ONCE, quietMs: 300 });
    const session = await lent();
    await expect.poll(() => carrier.lent, SOON).toBe(0);
    expect(stage.logged).toContain("a carrier thread has ended: there is little traffic");
    await exchange(session, "still there");
    await untilLent(session);
  });

  test("that dies cuts its sessions, which may have lost a chunk, and new sessions are served", async () => {
    const started = once(process, "worker") as Promise<[Worker]>;
    const { carrier, lent } = await busy();
    const sessions = [await lent(), await lent()];
    const [worker] = await started;
    await worker.terminate();
    for (const peer of sessions.flatMap(({ client, backend }) => [client, backend])) {
      await inTime(Promise.race([peer.ended, peer.closed]), "the end of a session");
    }
    expect(carrier.lent).toBe(0);
    await exchange(await lent(), "again");
  });
});

/** Reads what the kernel has for a peer without a turn of the event loop. */
function readAtOnce({ socket }: Peer, into: Buffer): number {
  try {
    return readSync(getDescriptor(socket), into);
  } catch {
    return 0;
  }
}
