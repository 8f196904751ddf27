import { randomBytes } from "node:crypto";
import { once } from "node:events";
import { type AddressInfo, connect as connectPlain, createServer as createPlainServer, type Socket } from "node:net";
import { setImmediate as nextTurn } from "node:timers/promises";
import { connect, createServer, type TLSSocket } from "node:tls";
import { expect, onTestFinished, test } from "vitest";
import { Flow } from "../../../../agent/connector/flow.ts";
import { GOOD } from "../certificates.ts";
import { Stage } from "./peers.ts";

test("the connector buffers at most one chunk for a slow socket", async () => {
  const stage = new Stage();
  const { server, port } = await stage.server();
  const sender = await stage.client(port);
  const source = await server.next();
  const destination = await stage.client(port);
  const receiver = await server.next();
  source.socket.removeAllListeners("data").pause();
  receiver.socket.pause();
  let longest = 0;
  let queued = 0;
  const flow = new Flow({
    source: source.socket,
    destination: destination.socket,
    first: Buffer.alloc(1),
    mayForward: () => {
      queued = Math.max(queued, destination.socket.writableLength);
      return true;
    },
  });
  source.socket.on("data", (chunk: Buffer) => {
    longest = Math.max(longest, chunk.length);
  });
  flow.advance();
  const bytes = 32 * 1_048_576;
  sender.say(Buffer.alloc(bytes));
  for (let round = 0; round < 100; round += 1) await stage.settled();
  const held = destination.socket.writableLength;
  receiver.socket.resume();
  await receiver.heard(1 + bytes);
  await stage.close();
  expect(queued).toBe(0);
  expect(held).toBeGreaterThan(0);
  expect(held).toBeLessThanOrEqual(longest);
});

test("the connector buffers at most one chunk for a slow TLS socket, and all chunks arrive in order", async () => {
  const stage = new Stage();
  const { server, port } = await stage.server();
  const sender = await stage.client(port);
  const source = await server.next();
  const listener = createServer(GOOD);
  await once(listener.listen(0, "127.0.0.1"), "listening");
  const at = { host: "127.0.0.1", port: (listener.address() as AddressInfo).port };
  const destination = connect({ ...at, rejectUnauthorized: false });
  const [receiver] = (await once(listener, "secureConnection")) as [TLSSocket];
  source.socket.removeAllListeners("data").pause();
  let queued = 0;
  const mayForward = (): boolean => {
    queued = Math.max(queued, destination.writableLength);
    return true;
  };
  new Flow({ source: source.socket, destination, first: Buffer.alloc(0), mayForward }).advance();
  const sent = Buffer.alloc(16 * 1_048_576, "a text of 23 characters");
  sender.socket.end(sent);
  for (let round = 0; round < 100; round += 1) await stage.settled();
  const received = Buffer.concat((await receiver.toArray()) as Buffer[]);
  destination.destroy();
  listener.close();
  await stage.close();
  expect(queued).toBe(0);
  expect(received.equals(sent)).toBe(true);
});

test("the connector reads no more while a large write is pending, even if an earlier write completes", async () => {
  const stage = new Stage();
  const { server, port } = await stage.server();
  await stage.client(port);
  const source = await server.next();
  const destination = await stage.client(port);
  const receiver = await server.next();
  source.socket.removeAllListeners("data").pause();
  receiver.socket.pause();
  const mayForward = (): boolean => true;
  const flow = new Flow({ source: source.socket, destination: destination.socket, first: Buffer.alloc(1), mayForward });
  flow.advance();
  source.socket.emit("data", Buffer.alloc(32 * 1_048_576));
  await stage.settled();
  const isPaused = source.socket.isPaused();
  receiver.socket.resume();
  await receiver.heard(1 + 32 * 1_048_576);
  await stage.settled();
  const isResumed = !source.socket.isPaused();
  await stage.close();
  expect([isPaused, isResumed]).toEqual([true, true]);
});

test("a route proof that arrives while a chunk is still being written does not make the connector read the next chunk", async () => {
  const stage = new Stage();
  const { server, port } = await stage.server();
  const sender = await stage.client(port);
  const source = await server.next();
  const destination = await stage.client(port);
  const receiver = await server.next();
  source.socket.removeAllListeners("data").pause();
  receiver.socket.pause();
  let asked = 0;
  const mayForward = (): boolean => (asked += 1) > 0;
  const first = Buffer.alloc(32 * 1_048_576);
  const flow = new Flow({ source: source.socket, destination: destination.socket, first, mayForward });
  flow.advance();
  sender.say("the next");
  flow.advance();
  const isReading = !source.socket.isPaused();
  for (let round = 0; round < 20; round += 1) await stage.settled();
  const askedMeanwhile = asked;
  receiver.socket.resume();
  await receiver.heard(first.length + "the next".length);
  await stage.close();
  expect(isReading).toBe(false);
  expect(askedMeanwhile).toBe(1);
  expect(asked).toBe(2);
});

// Spec: KEEP-2
test("renewing the route proof does not make an idle session count as having forwarded data", async () => {
  const stage = new Stage();
  const { server, port } = await stage.server();
  const sender = await stage.client(port);
  const source = await server.next();
  const destination = await stage.client(port);
  const receiver = await server.next();
  source.socket.removeAllListeners("data").pause();
  let passes = 0;
  const ends = { source: source.socket, destination: destination.socket, first: Buffer.alloc(0) };
  const flow = new Flow({ ...ends, mayForward: () => true, onForwarded: () => (passes += 1) });
  for (let proof = 0; proof < 3; proof += 1) flow.advance();
  const afterProofs = passes;
  sender.say(Buffer.alloc(1));
  await receiver.heard(1);
  await stage.close();
  expect([afterProofs, passes]).toEqual([1, 2]);
});

async function openPair(isEncrypted: boolean): Promise<[Socket, Socket]> {
  const listener = isEncrypted ? createServer(GOOD) : createPlainServer();
  await once(listener.listen(0, "127.0.0.1"), "listening");
  const at = { host: "127.0.0.1", port: (listener.address() as AddressInfo).port };
  const near = isEncrypted ? connect({ ...at, rejectUnauthorized: false }) : connectPlain(at);
  const [far] = (await once(listener, isEncrypted ? "secureConnection" : "connection")) as [Socket];
  listener.close();
  onTestFinished(() => [near, far].forEach((socket) => socket.on("error", () => {}).destroy()));
  return [near, far];
}

test.each([
  ["an encrypted", true],
  ["a plain", false],
])("bytes from a TLS socket reach %s socket unchanged, although forwarding is often paused", async (_, isEncrypted) => {
  const [[sender, source], [destination, receiver]] = [await openPair(true), await openPair(isEncrypted)];
  const sent = randomBytes(24 * 1_048_576);
  const received: Buffer[] = [];
  let checks = 0;
  const options = { source: source.pause(), destination, first: Buffer.alloc(0), mayForward: () => ++checks % 7 !== 0 };
  let flow = new Flow(options);
  receiver.on("data", (chunk: Buffer) => received.push(chunk));
  const ended = { isSo: false };
  receiver.once("end", () => (ended.isSo = true));
  for (let at = 0, turn = 0; !ended.isSo; turn += 1, await nextTurn()) {
    const size = [1, 700, 4_096, 20_000, 300_000][turn % 5]!;
    if (at < sent.length) sender.write(sent.subarray(at, (at += size)));
    else if (sender.writable) sender.end();
    if (turn % 400 === 0) receiver.pause();
    if (turn % 400 === 300) receiver.resume();
    // A snapshot stops a flow, and starts another.
    if (turn % 11 === 0 && flow.isEmpty && at < sent.length) {
      flow.stop();
      flow = new Flow(options);
    }
    flow.advance();
  }
  expect(Buffer.concat(received).equals(sent)).toBe(true);
});
