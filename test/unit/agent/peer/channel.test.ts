/** The peer channel over real sockets. Spec: PEER-1 */
import { connect } from "node:net";
import { request } from "node:http";
import { setTimeout as pause } from "node:timers/promises";
import { afterEach, describe, expect, test } from "vitest";
import { TUNNEL } from "../../../../agent/member/peer/signed-request.ts";
import { secure } from "../../../../agent/member/peer/tls.ts";
import { PeerChannel } from "../../../../agent/member/peer/channel.ts";
import { isSigned, readClaim, sign, SIGNATURE_HEADER } from "../../../../agent/member/peer/signature.ts";

const KEY = "the key of alpha";
const SPACING_MS = 20;
const DEADLINE_MS = 5_000;

interface Heard {
  channel: PeerChannel;
  nudgedAtMs: number[];
  failures: string[];
  nudged: () => Promise<void>;
}

const opened: PeerChannel[] = [];
afterEach(async () => {
  await Promise.all(opened.splice(0).map((channel) => channel.close()));
});

async function open(self: string): Promise<Heard> {
  const nudgedAtMs: number[] = [];
  const failures: string[] = [];
  let tell = () => {};
  const channel = await PeerChannel.open({
    self,
    host: "127.0.0.1",
    port: 0,
    onNudge: () => {
      nudgedAtMs.push(performance.now());
      tell();
    },
    onFailure: (peer) => failures.push(peer),
  });
  opened.push(channel);
  const nudged = () =>
    new Promise<void>((resolve, reject) => {
      const timer = setTimeout(() => reject(new Error(`${self} was not nudged`)), DEADLINE_MS);
      tell = () => {
        clearTimeout(timer);
        resolve();
      };
    });
  return { channel, nudgedAtMs, failures, nudged };
}

function acquaint(...all: { name: string; heard: Heard }[]): void {
  for (const { name, heard } of all) {
    const peers = all.filter((other) => other.name !== name);
    heard.channel.learn({
      peers: peers.map((other) => ({ host: other.name, endpoint: other.heard.channel.endpoint })),
      peerKey: KEY,
    });
  }
}

/** A request by hand; settles with its status. */
async function post(port: number, headers: Record<string, string>, options: { path?: string; body?: string } = {}) {
  const socket = await secure(connect(port, "127.0.0.1"), { to: "db1", key: KEY });
  return new Promise<number>((resolve, reject) => {
    const outgoing = request(
      {
        host: "127.0.0.1",
        port,
        method: "POST",
        path: options.path ?? "/nudge",
        headers,
        createConnection: () => socket,
        signal: AbortSignal.timeout(DEADLINE_MS),
      },
      (response) => {
        response.resume();
        resolve(response.statusCode ?? 0);
      },
    );
    outgoing.once("error", reject);
    outgoing.end(options.body ?? "");
  });
}

const signedNudge = { method: "POST", path: "/nudge", from: "db2", to: "db1", body: "" };

test.each([90_000, -86_400_000])(
  "a peer whose clock is %i ms off is accepted over TLS, and nobody without TLS",
  async (offMs) => {
    const { channel } = await open("db1");
    channel.learn({ peers: [], peerKey: KEY });
    const statusOf = async (isEncrypted: boolean, change = {}) => {
      const signed = { ...signedNudge, atWallMs: Date.now() + offMs, ...change };
      const plain = connect(channel.endpoint);
      const socket = isEncrypted ? await secure(plain, { to: "db1", key: KEY }) : plain;
      socket.write(
        `${signed.method} ${signed.path} HTTP/1.1\r\nhost: db1\r\n${SIGNATURE_HEADER}: ${sign(KEY, signed)}\r\n\r\n`,
      );
      const answer = await new Promise((resolve) =>
        socket.on("data", resolve).on("error", resolve).on("close", resolve),
      );
      socket.destroy();
      return Number(/^HTTP\S+ (\d+)/.exec(String(answer))?.[1] ?? 0);
    };
    expect([await statusOf(true), await statusOf(false), await statusOf(true, { to: "db3" })]).toEqual([204, 0, 401]);
    // This channel knows no coordinator, and closes a tunnel that it accepts.
    expect(await statusOf(true, TUNNEL)).not.toBe(401);
    expect(await statusOf(true, { ...TUNNEL, to: "db3" })).toBe(401);
  },
);

describe("a nudge, which asks other agents to poll at once,", () => {
  test("makes only the addressed peers poll", async () => {
    const [one, two, three] = [await open("db1"), await open("db2"), await open("app1")];
    const other = await open("db3");
    const all = [one, two, three, other].map((heard, at) => ({ name: ["db1", "db2", "app1", "db3"][at] ?? "", heard }));
    acquaint(...all);
    const nudged = Promise.all([two.nudged(), three.nudged()]);
    one.channel.nudge(["db2", "app1", "stranger"]);
    await nudged;
    expect(one.nudgedAtMs).toEqual([]);
    expect(other.nudgedAtMs).toEqual([]);
    expect(one.failures).toEqual([]);
  });

  test("to a peer that is down fails without an exception, and the next one is sent", async () => {
    const [one, two] = [await open("db1"), await open("db2")];
    acquaint({ name: "db1", heard: one }, { name: "db2", heard: two });
    await two.channel.close();
    one.channel.nudge(["db2"]);
    const again = await open("db2");
    acquaint({ name: "db1", heard: one }, { name: "db2", heard: again });
    const nudged = again.nudged();
    one.channel.nudge(["db2"]);
    await nudged;
    expect(one.failures).toEqual(["db2"]);
  });

  test("is neither sent nor accepted before the coordinator's first reply", async () => {
    const { channel, nudgedAtMs } = await open("db1");
    channel.nudge(["db2"]);
    const header = sign("", { ...signedNudge, atWallMs: Date.now() });
    await expect(post(channel.endpoint.port, { [SIGNATURE_HEADER]: header })).rejects.toThrow("handshake failure");
    channel.learn({ peers: [], peerKey: "" });
    await expect(post(channel.endpoint.port, { [SIGNATURE_HEADER]: header })).rejects.toThrow("handshake failure");
    expect(nudgedAtMs).toEqual([]);
  });

  test("received in a flood causes at most one poll per interval, and the last one is not dropped", async () => {
    const [one, two] = [await open("db1"), await open("db2")];
    acquaint({ name: "db1", heard: one }, { name: "db2", heard: two });
    const header = sign(KEY, { ...signedNudge, atWallMs: Date.now() });
    const beganMs = performance.now();
    const statuses = await Promise.all(
      Array.from({ length: 200 }, () => post(one.channel.endpoint.port, { [SIGNATURE_HEADER]: header })),
    );
    const tookMs = performance.now() - beganMs;
    expect(new Set(statuses)).toEqual(new Set([204]));
    await pause(SPACING_MS * 2);
    expect(one.nudgedAtMs.length).toBeGreaterThanOrEqual(2);
    expect(one.nudgedAtMs.length).toBeLessThanOrEqual(Math.ceil((tookMs + SPACING_MS * 2) / SPACING_MS));
  });

  test("is sent at most twice if the agent requests it a hundred times at once", async () => {
    const [one, two] = [await open("db1"), await open("db2")];
    acquaint({ name: "db1", heard: one }, { name: "db2", heard: two });
    const nudged = two.nudged();
    for (let i = 0; i < 100; i += 1) one.channel.nudge(["db2"]);
    await nudged;
    await pause(SPACING_MS * 3);
    expect(two.nudgedAtMs.length).toBeLessThanOrEqual(2);
  });
});

describe("the peer channel rejects", () => {
  const good = { ...signedNudge, atWallMs: Date.now() };
  test.each([
    ["a request without a signature header", () => ({})],
    ["junk", () => ({ [SIGNATURE_HEADER]: "v1 db2 db1 now mac" })],
    ["a request signed with another key", () => ({ [SIGNATURE_HEADER]: sign("another key", good) })],
    ["a request for another host", () => ({ [SIGNATURE_HEADER]: sign(KEY, { ...good, to: "db3" }) })],
    ["a signature for another path", () => ({ [SIGNATURE_HEADER]: sign(KEY, { ...good, path: "/other" }) })],
    ["a signature for another method", () => ({ [SIGNATURE_HEADER]: sign(KEY, { ...good, method: "PUT" }) })],
    ["a signature for another body", () => ({ [SIGNATURE_HEADER]: sign(KEY, { ...good, body: "else" }) })],
    ["a signature for another sender", () => ({ [SIGNATURE_HEADER]: sign(KEY, good).replace("db2", "db3") })],
  ] as [string, () => Record<string, string>][])("%s", async (_, headers) => {
    const one = await open("db1");
    one.channel.learn({ peers: [], peerKey: KEY });
    expect(await post(one.channel.endpoint.port, headers())).toBe(401);
    await pause(10);
    expect(one.nudgedAtMs).toEqual([]);
  });

  test("an authentic request for an unknown path, and a body that is too large", async () => {
    const one = await open("db1");
    one.channel.learn({ peers: [], peerKey: KEY });
    const { port } = one.channel.endpoint;
    const other = sign(KEY, { ...good, path: "/other" });
    expect(await post(port, { [SIGNATURE_HEADER]: other }, { path: "/other" })).toBe(404);
    const body = "x".repeat(65_537);
    const large = sign(KEY, { ...good, body });
    const status = await post(port, { [SIGNATURE_HEADER]: large }, { body }).catch(
      (error: NodeJS.ErrnoException) => error.code,
    );
    expect([413, "ECONNRESET", "EPIPE"]).toContain(status);
    expect(one.nudgedAtMs).toEqual([]);
  });

  test("a connection that stays silent", async () => {
    const one = await open("db1");
    const socket = connect(one.channel.endpoint.port, "127.0.0.1");
    const closed = new Promise<void>((resolve) => socket.once("close", () => resolve()));
    socket.on("error", () => {}).resume();
    await closed;
    expect(one.nudgedAtMs).toEqual([]);
  });
});

describe("the signature of a request between agents", () => {
  test("is valid only for exactly what was signed", () => {
    const signed = { ...signedNudge, atWallMs: 1_000_000 };
    const claim = readClaim(sign(KEY, signed));
    if (!claim) throw new Error("no claim");
    expect(isSigned(KEY, claim, signed)).toBe(true);
    expect(isSigned("another", claim, signed)).toBe(false);
    expect(isSigned(KEY, claim, { ...signed, body: "x" })).toBe(false);
    const asked = { ...signed, body: "the epoch is 3" };
    const question = readClaim(sign(KEY, asked)) ?? claim;
    expect(isSigned(KEY, question, asked)).toBe(true);
    expect(isSigned(KEY, question, { ...asked, body: "the epoch is 4" })).toBe(false);
  });
});
