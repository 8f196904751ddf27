/** The end of a dead server's log, asked for over real sockets. */
import { createServer, type Server } from "node:https";
import type { AddressInfo } from "node:net";
import { setTimeout as pause } from "node:timers/promises";
import { afterEach, describe, expect, test } from "vitest";
import { PeerChannel } from "../../../../agent/member/peer/channel.ts";
import type { TailRequest } from "../../../../agent/member/peer/tail.ts";
import { buildServerOptions } from "../../../../agent/member/peer/tls.ts";

const KEY = "the key of alpha";
const WITHIN_MS = 2_000;
const WANTED: TailRequest = { epoch: 2, until: { timeline: 1, lsn: "0/3000700" }, from: "0/3000000", bytes: 0x700 };

const opened: { close: () => Promise<unknown> }[] = [];
afterEach(async () => {
  await Promise.all(opened.splice(0).map((each) => each.close()));
});

async function open(self: string, giveTail: (wanted: TailRequest) => Promise<Buffer | null>): Promise<PeerChannel> {
  const options = { self, host: "127.0.0.1", port: 0, onNudge: () => {}, onFailure: () => {}, handlers: { giveTail } };
  const channel = await PeerChannel.open(options);
  channel.learn({ peers: [], peerKey: KEY });
  opened.push(channel);
  return channel;
}

const nothing = () => Promise.resolve(null);

// Spec: PEER-2
describe("a piece of a dead primary's log that is requested from its agent", () => {
  test("is returned unchanged for the requested range", async () => {
    const asked: TailRequest[] = [];
    const dead = await open("db1", async (wanted) => {
      asked.push(wanted);
      return Buffer.alloc(wanted.bytes, 7);
    });
    const successor = await open("db2", nothing);
    const piece = await successor.fetchTail({ host: "db1", endpoint: dead.endpoint }, WANTED, WITHIN_MS);
    expect(piece.equals(Buffer.alloc(WANTED.bytes, 7))).toBe(true);
    expect(asked).toEqual([WANTED]);
  });

  // Spec: CHOOSE-10
  test("is still received after the timeout has passed, as long as the sending agent stays responsive", async () => {
    const dead = await open("db1", ({ bytes }) => pause(1.5 * WITHIN_MS, Buffer.alloc(bytes)));
    const successor = await open("db2", nothing);
    const piece = await successor.fetchTail({ host: "db1", endpoint: dead.endpoint }, WANTED, WITHIN_MS);
    expect(piece.length).toBe(WANTED.bytes);
  });

  test("times out if the sending agent answers nothing", async () => {
    const silent = createServer(buildServerOptions("db1", () => [KEY]));
    await new Promise<void>((resolve) => silent.listen(0, "127.0.0.1", resolve));
    opened.push({ close: async () => silent.close().closeAllConnections() });
    const endpoint = { host: "127.0.0.1", port: (silent.address() as AddressInfo).port };
    const successor = await open("db2", nothing);
    await expect(successor.fetchTail({ host: "db1", endpoint }, WANTED, 300)).rejects.toThrow("the agent of 'db1'");
  });

  test("is refused by an agent that has none to offer", async () => {
    const dead = await open("db1", nothing);
    const successor = await open("db2", nothing);
    const peer = { host: "db1", endpoint: dead.endpoint };
    await expect(successor.fetchTail(peer, WANTED, WITHIN_MS)).rejects.toThrow("HTTP 409");
  });

  test("is refused without the peer key, or if the request names another host", async () => {
    const dead = await open("db1", async ({ bytes }) => Buffer.alloc(bytes));
    const stranger = await open("db2", nothing);
    stranger.learn({ peers: [], peerKey: "another key" });
    const asDb1 = { host: "db1", endpoint: dead.endpoint };
    await expect(stranger.fetchTail(asDb1, WANTED, WITHIN_MS)).rejects.toThrow("the TLS handshake with");
    const successor = await open("db2", nothing);
    const asDb3 = { host: "db3", endpoint: dead.endpoint };
    await expect(successor.fetchTail(asDb3, WANTED, WITHIN_MS)).rejects.toThrow("the TLS handshake with");
  });

  test("is refused if the request exceeds the size limit", async () => {
    const dead = await open("db1", async ({ bytes }) => Buffer.alloc(bytes));
    const successor = await open("db2", nothing);
    const peer = { host: "db1", endpoint: dead.endpoint };
    const tooMuch = { ...WANTED, bytes: 5 * 1_024 * 1_024 };
    await expect(successor.fetchTail(peer, tooMuch, WITHIN_MS)).rejects.toThrow("HTTP 400");
  });

  test("is rejected if the response is not signed", async () => {
    const impostor: Server = createServer(
      buildServerOptions("db1", () => [KEY]),
      (request, response) => {
        request.resume();
        response.end(Buffer.alloc(WANTED.bytes));
      },
    );
    await new Promise<void>((resolve) => impostor.listen(0, "127.0.0.1", resolve));
    opened.push({ close: () => new Promise((resolve) => impostor.close(resolve)) });
    const { port } = impostor.address() as AddressInfo;
    const successor = await open("db2", nothing);
    const peer = { host: "db1", endpoint: { host: "127.0.0.1", port } };
    await expect(successor.fetchTail(peer, WANTED, WITHIN_MS)).rejects.toThrow("not signed");
  });
});
