/**
 * What can be read between two agents, seen by a relay that records it.
 * Spec: PEER-4
 */
import { connect, createServer, type Server } from "node:net";
import { once } from "node:events";
import { afterEach, expect, test, vi } from "vitest";
import type { Endpoint } from "#shared/domain/messages.ts";
import { PeerChannel, type PeerChannelOptions } from "../../../../agent/member/peer/channel.ts";
import type { TailRequest } from "../../../../agent/member/peer/tail.ts";
import { KEY, listenOn, REQUEST } from "./asking.ts";

const WITHIN_MS = 20_000;
const PATIENT = { timeout: WITHIN_MS };
const TLS_HANDSHAKE = 0x16;
const PIECE = Buffer.from("the salary of the director".repeat(30));
const WANTED: TailRequest = { epoch: 2, until: { timeline: 1, lsn: "0/3000700" }, from: "0/3000000", bytes: 0x700 };

const opened: { close: () => unknown }[] = [];
afterEach(async () => {
  await Promise.all(opened.splice(0).map((each) => each.close()));
});

async function open(self: string, parts: Partial<PeerChannelOptions> = {}): Promise<PeerChannel> {
  const handlers = { giveTail: () => Promise.resolve(PIECE), onPromise: () => Promise.resolve(null) };
  const options = { self, host: "127.0.0.1", port: 0, onNudge() {}, onFailure() {}, handlers };
  const channel = await PeerChannel.open({ ...options, ...parts });
  channel.learn({ peers: [], peerKey: KEY });
  opened.push(channel);
  return channel;
}

async function listen(server: Server): Promise<Endpoint> {
  const { port, close } = await listenOn(server);
  opened.push({ close });
  return { host: "127.0.0.1", port };
}

/** Passes connections on to `target`, which may change, and keeps all bytes of both directions. */
async function relayTo(target: Endpoint, { breaksTls = false } = {}) {
  const chunks: Buffer[] = [];
  const relay = { target, connections: 0, answers: 0, seen: () => Buffer.concat(chunks).toString("latin1") };
  const server = createServer((near) => {
    relay.connections += 1;
    near.once("data", (first: Buffer) => {
      if (breaksTls && first[0] === TLS_HANDSHAKE) return void near.end("HTTP/1.1 400 Bad Request\r\n\r\n");
      const far = connect(relay.target);
      chunks.push(first);
      far.write(first);
      far.on("data", () => (relay.answers += 1));
      for (const [from, to] of [
        [near, far],
        [far, near],
      ] as const) {
        from.on("data", (chunk: Buffer) => chunks.push(chunk)).pipe(to);
        from.on("error", () => {}).on("close", () => to.destroy());
      }
    });
  });
  return Object.assign(relay, { endpoint: await listen(server) });
}

test("traffic between agents is encrypted: a piece of a dead primary's log, a promise and a relayed poll are unreadable on the wire", async () => {
  const coordinator = await listen(createServer((socket) => socket.pipe(socket)));
  const relay = await relayTo((await open("db2", { coordinator: () => coordinator })).endpoint);
  const peer = { host: "db2", endpoint: relay.endpoint };
  const db1 = await open("db1");
  db1.learn({ peers: [peer], peerKey: KEY });
  expect(await db1.fetchTail(peer, WANTED, WITHIN_MS)).toEqual(PIECE);
  expect(await new Promise((resolve) => db1.askPromises(["db2"], REQUEST, resolve))).toBe("db2");
  const tunnel = await db1.detours()[0]!(AbortSignal.timeout(WITHIN_MS));
  tunnel.write("Bearer rex_agent");
  expect(String(await once(tunnel, "data"))).toBe("Bearer rex_agent");
  tunnel.destroy();
  expect(relay.seen().length).toBeGreaterThan(PIECE.length);
  for (const text of [PIECE.toString("base64").slice(0, 24), "salary", "HTTP/1.1", "holder", "rex_agent"])
    expect(relay.seen()).not.toContain(text);
});

test("a handshake that is corrupted on the wire does not lead to a request in plain text", async () => {
  const relay = await relayTo((await open("db2")).endpoint, { breaksTls: true });
  const db1 = await open("db1");
  const fetched = db1.fetchTail({ host: "db2", endpoint: relay.endpoint }, WANTED, WITHIN_MS);
  await expect(fetched).rejects.toThrow("the TLS handshake with 'db2' failed");
  expect(relay.seen()).toBe("");
});

test("the connection to a peer is opened in advance and reused", async () => {
  const relay = await relayTo((await open("db2")).endpoint);
  const peer = { host: "db2", endpoint: relay.endpoint };
  const db1 = await open("db1", { staysConnectedTo: "all" });
  db1.learn({ peers: [peer], peerKey: KEY });
  await vi.waitFor(() => expect(relay.answers).toBeGreaterThan(0), PATIENT);
  // The first may overtake the greeting.
  await db1.fetchTail(peer, WANTED, WITHIN_MS);
  const { connections } = relay;
  await new Promise((resolve) => db1.askPromises(["db2"], REQUEST, resolve));
  await db1.fetchTail(peer, WANTED, WITHIN_MS);
  expect(relay.connections).toBe(connections);
});

// Spec: PEER-3
test("a connection from a peer whose TLS handshake never completes is closed", async () => {
  const socket = connect((await open("db2")).endpoint);
  socket.on("error", () => {}).write(Buffer.from([TLS_HANDSHAKE, 3, 1, 2, 0]));
  await new Promise((resolve) => socket.resume().once("close", resolve));
  expect(socket.destroyed).toBe(true);
});
