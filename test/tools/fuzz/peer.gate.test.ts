/** Junk on the peer channel: nobody is nudged by it, and the channel continues listening. */
import { connect } from "node:net";
import { afterAll, beforeAll, expect, test } from "vitest";
import { PeerChannel } from "../../../agent/member/peer/channel.ts";
import { sign, SIGNATURE_HEADER } from "../../../agent/member/peer/signature.ts";
import { secure } from "../../../agent/member/peer/tls.ts";
import { mutatedText, runsOf } from "./mutate.ts";
import { fc } from "./property.ts";

const RUNS = runsOf(100, process.env["FUZZ_RUNS"]);
const KEY = "the key of alpha";

let channel: PeerChannel;
let nudges = 0;
let tell = () => {};
beforeAll(async () => {
  channel = await PeerChannel.open({
    self: "db1",
    host: "127.0.0.1",
    port: 0,
    onNudge: () => {
      nudges += 1;
      tell();
    },
    onFailure: () => {},
  });
  channel.learn({ peers: [], peerKey: KEY });
});
afterAll(() => channel.close());

const NUDGE = { method: "POST", path: "/nudge", from: "db2", to: "db1", body: "" };

function headerOf(patch: Partial<typeof NUDGE & { atWallMs: number }> = {}, key = KEY): string {
  return sign(key, { ...NUDGE, atWallMs: Date.now(), ...patch });
}

function requestOf(header: string, { path = "/nudge", body = "" } = {}): string {
  return `POST ${path} HTTP/1.1\r\nhost: db1\r\n${SIGNATURE_HEADER}: ${header}\r\ncontent-length: ${Buffer.byteLength(body)}\r\nconnection: close\r\n\r\n${body}`;
}

/** What comes back for these bytes until the connection is closed; both sides end it. */
async function exchange(bytes: string | Uint8Array, isWhole = true): Promise<string> {
  const socket = await secure(connect(channel.endpoint.port, "127.0.0.1"), { to: "db1", key: KEY });
  const chunks: Buffer[] = [];
  socket.on("data", (chunk: Buffer) => chunks.push(chunk));
  socket.on("error", () => {});
  // A TLS server does not answer a client that has ended its side.
  if (isWhole) socket.write(bytes);
  else socket.end(bytes);
  await new Promise((resolve) => socket.once("close", resolve));
  return Buffer.concat(chunks).toString();
}

async function expectListening(): Promise<void> {
  const nudged = new Promise<void>((resolve) => (tell = resolve));
  expect(await exchange(requestOf(headerOf()))).toContain(" 204 ");
  await nudged;
}

// Spec: PEER-1
test("junk bytes on the peer channel trigger no poll", async () => {
  nudges = 0;
  const junk = fc.oneof(
    fc.uint8Array({ maxLength: 400 }),
    fc.string({ maxLength: 400 }),
    // Signed by somebody who does not hold the key.
    mutatedText(requestOf(headerOf({}, "another key"))),
    mutatedText(headerOf({}, "another key")).map((header) => requestOf(header.replaceAll(/[\r\n]/g, ""))),
  );
  await fc.assert(
    fc.property(junk, async (bytes) => {
      expect(await exchange(bytes, false)).not.toContain(" 204 ");
    }),
    RUNS,
  );
  expect(nudges).toBe(0);
  await expectListening();
});

test("the peer channel refuses a request whose signature is for another request or host", async () => {
  nudges = 0;
  const wrong = fc.constantFrom(
    { to: "db2" },
    { from: "db3", method: "GET" },
    { path: "/" },
    { body: "x" },
    { path: "/nudge?" },
  );
  await fc.assert(
    fc.property(wrong, async (patch) => {
      expect(await exchange(requestOf(headerOf(patch)))).toMatch(/^HTTP\/1\.1 401 /);
    }),
    RUNS,
  );
  expect(nudges).toBe(0);
  await expectListening();
});

test("the peer channel refuses a correctly signed request for an unknown path, or with too large a body, without effect", async () => {
  nudges = 0;
  expect(await exchange(requestOf(headerOf({ path: "/other" }), { path: "/other" }))).toMatch(/^HTTP\/1\.1 404 /);
  const body = "x".repeat(70_000);
  expect(await exchange(requestOf(headerOf({ body }), { body }))).toMatch(/^HTTP\/1\.1 413 |^$/);
  expect(nudges).toBe(0);
  await expectListening();
});
