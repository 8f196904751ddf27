/** Stops that take long and make progress: over a slow link to the replicas, and with a slow last restartpoint. */
import { readFileSync } from "node:fs";
import { connect, createServer, type AddressInfo, type Server } from "node:net";
import { pipeline } from "node:stream/promises";
import { setTimeout as pause } from "node:timers/promises";
import { afterAll, beforeAll, expect, test } from "vitest";
import type { Endpoint } from "#shared/domain/messages.ts";
import { comparePositions, type Position } from "#shared/domain/position.ts";
import { Deadline } from "../../../agent/os/deadline.ts";
import { isAlive, signal } from "../../../agent/os/processes.ts";
import { readControlFile } from "../../../agent/engine/postgres/files/control-file.ts";
import { stopCleanly } from "../../../agent/engine/postgres/server/stop.ts";
import { mustBeOk, Replicated, STEP_MS, type Node } from "./replicated.ts";
import { server } from "../../support/servers/servers.ts";
import { until } from "../../support/harness/until.ts";

const MBIT = 1_000 / 8;

let cluster: Replicated;
const links: Server[] = [];

beforeAll(async () => {
  const settings = () => ["archive_mode = on", "archive_command = 'true'", "shared_buffers = 128MB"];
  cluster = await Replicated.make(server, { count: 3, settings });
  await cluster.open();
});

afterAll(async () => {
  await cluster.remove();
  for (const link of links) link.close();
});

/** A way to `upstream` over which it sends `bytesPerMs` at most. */
async function slowLink(upstream: Endpoint, bytesPerMs: number): Promise<Endpoint> {
  async function* throttle(chunks: AsyncIterable<Buffer>) {
    for await (const chunk of chunks) {
      await pause(chunk.length / bytesPerMs);
      yield chunk;
    }
  }
  const link = createServer((replica) => {
    const primary = connect(upstream);
    pipeline(replica, primary).catch(() => {});
    pipeline(primary, throttle, replica).catch(() => {});
  });
  links.push(link);
  await new Promise<void>((resolve) => link.listen(0, "127.0.0.1", resolve));
  return { host: "127.0.0.1", port: (link.address() as AddressInfo).port };
}

async function followSlowly(replica: Node, primary: Node, bytesPerMs: number): Promise<void> {
  const sql = `SELECT pid FROM pg_stat_replication WHERE application_name = '${replica.member.name}' AND state = 'streaming'`;
  const [before] = await cluster.sql(primary, sql);
  mustBeOk(await replica.engine.follow(await slowLink(primary.engine.endpoint, bytesPerMs), STEP_MS));
  await until("the new stream", async () => {
    return (await cluster.sql(primary, sql)).some(({ pid }) => pid !== before?.["pid"]);
  });
}

/** How many bytes a process has written; null when it has ended. */
function writtenBy(pid: number): string | null {
  try {
    return /^write_bytes: (\d+)/m.exec(readFileSync(`/proc/${pid}/io`, "utf8"))?.[1] ?? null;
  } catch {
    return null;
  }
}

async function hasAllOf(replica: Node, stopped: Node): Promise<boolean> {
  const [own, end] = [(await replica.engine.observe()).position, (await stopped.engine.observe()).position];
  return comparePositions(own as Position, end as Position) === "covers";
}

// Spec: FENCE-1, SWITCH-5
test("a stopping primary sends its last WAL segment to the switch's target over 100 Mbit/s, and does not wait for a slower replica", async () => {
  const [primary, successor, remote] = cluster.nodes as [Node, Node, Node];
  // A new segment, so that the stop pads nearly all of it.
  await cluster.sql(primary, "SELECT pg_switch_wal()");
  await cluster.sql(primary, "INSERT INTO kept VALUES (1)");
  for (const replica of [successor, remote]) await cluster.untilSame(primary, replica);
  await followSlowly(successor, primary, 100 * MBIT);
  await followSlowly(remote, primary, 5 * MBIT);
  mustBeOk(await primary.engine.blockSessions({ drainMs: 0, successor: "db2", deadlineMs: STEP_MS }));
  // Time enough for the slower one, if it were waited for.
  mustBeOk(await cluster.fence(primary, { fastMs: 60_000, killMs: 70_000, deadlineMs: 80_000 }));
  expect(await hasAllOf(successor, primary)).toBe(true);
  expect(await hasAllOf(remote, primary)).toBe(false);
});

// Spec: FENCE-1
test("a fence stops the primary at its time limit, even if a slow replica is still receiving WAL", async () => {
  const [replica, primary] = cluster.nodes as [Node, Node];
  mustBeOk(await primary.engine.promote(3, STEP_MS));
  mustBeOk(await replica.engine.start(STEP_MS));
  mustBeOk(await replica.engine.follow(primary.engine.endpoint, STEP_MS));
  await cluster.sql(primary, "INSERT INTO kept VALUES (2)");
  await cluster.untilSame(primary, replica);
  await followSlowly(replica, primary, 20 * MBIT);
  mustBeOk(await primary.engine.blockSessions({ drainMs: 0, successor: "db1", deadlineMs: STEP_MS }));
  mustBeOk(await cluster.fence(primary, { fastMs: 1_000, killMs: 1_500, deadlineMs: STEP_MS }));
  expect(await hasAllOf(replica, primary)).toBe(false);
});

// Spec: RESTART-1
test("a standby's clean stop is allowed to continue while its restartpoint makes progress, and is cut short when that stalls", async () => {
  const [standby, primary] = cluster.nodes as [Node, Node];
  mustBeOk(await primary.engine.start(STEP_MS));
  mustBeOk(await primary.engine.promote(4, STEP_MS));
  mustBeOk(await standby.engine.follow(primary.engine.endpoint, STEP_MS));
  await cluster.sql(primary, "CREATE TABLE wide WITH (fillfactor = 10) AS SELECT generate_series(1, 100000)");
  await cluster.sql(primary, "CHECKPOINT");
  await cluster.untilSame(primary, standby);
  const { dataDirectory } = standby.member;
  const holdCheckpointer = async () => {
    const [row] = await cluster.sql(standby, "SELECT pid FROM pg_stat_activity WHERE backend_type = 'checkpointer'");
    process.kill(Number(row?.["pid"]), "SIGSTOP");
    return Number(row?.["pid"]);
  };
  const stop = (idleMs: number) => stopCleanly(dataDirectory, { idleMs, deadline: new Deadline(STEP_MS) });

  const slow = await holdCheckpointer();
  const stopping = stop(6_000);
  // For longer than that, it runs only until it has written something, once a second.
  for (let turn = 0; turn < 8 && isAlive(slow); turn += 1) {
    const before = writtenBy(slow);
    signal(slow, "SIGCONT");
    do await pause(1);
    while (isAlive(slow) && writtenBy(slow) === before);
    signal(slow, "SIGSTOP");
    await pause(1_000);
  }
  signal(slow, "SIGCONT");
  mustBeOk(await stopping);
  expect(readControlFile(dataDirectory)?.state).toBe("stopped-in-recovery");

  mustBeOk(await standby.engine.start(STEP_MS));
  await holdCheckpointer();
  cluster.remember(standby);
  mustBeOk(await stop(300));
  expect(readControlFile(dataDirectory)?.state).toBe("other");
});
