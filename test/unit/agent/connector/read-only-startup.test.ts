import { describe, expect, test } from "vitest";
import { MAX_STARTUP_BYTES } from "../../../../agent/connector/first-packet.ts";
import { readOnlyStartup } from "../../../../agent/connector/read-only-startup.ts";
import { CANCEL_REQUEST, GSS_REQUEST, request, SSL_REQUEST, startup } from "./peers.ts";
import { fc } from "../../../tools/fuzz/property.ts";

const SETTING = "default_transaction_read_only\0on\0";
const HELLO = Buffer.from([0x16, 3, 1, 0, 200, 1, 0, 0, 196, 3, 3]);

/** What becomes of `bytes` when they come in pieces that end at `cuts`. */
function passed(bytes: Buffer, cuts: number[] = []): Buffer {
  const edit = readOnlyStartup();
  const ends = [...cuts.map((cut) => cut % (bytes.length + 1)).toSorted((a, b) => a - b), bytes.length];
  return Buffer.concat(ends.map((end, index) => edit(bytes.subarray(ends[index - 1] ?? 0, end))));
}

function readOnly(user?: string): Buffer {
  const plain = startup(user);
  const packet = Buffer.concat([plain.subarray(0, -1), Buffer.from(`${SETTING}\0`, "latin1")]);
  packet.writeUInt32BE(packet.length, 0);
  return packet;
}

describe("the connector's rewriting of a startup packet to make the session read-only", () => {
  const rest = Buffer.from("Q and so on");
  test.each([
    ["a startup packet", [startup(), rest], [readOnly(), rest]],
    [
      "requests to encrypt that were declined",
      [request(GSS_REQUEST), request(SSL_REQUEST), startup(), rest],
      [request(GSS_REQUEST), request(SSL_REQUEST), readOnly(), rest],
    ],
    ["a second startup packet", [startup(), startup()], [readOnly(), startup()]],
    ["TLS", [request(SSL_REQUEST), HELLO, startup()], [request(SSL_REQUEST), HELLO, startup()]],
    ["TLS from the first byte on", [HELLO, startup()], [HELLO, startup()]],
    ["a cancel request", [request(CANCEL_REQUEST, Buffer.alloc(8)), startup()], null],
    ["another protocol", [Buffer.from("GET / HTTP/1.1\r\n\r\n")], null],
    ["a packet of the maximum length", [startup("a".repeat(MAX_STARTUP_BYTES - 20)), rest], null],
    ["a truncated packet", [Buffer.concat([startup().subarray(0, -1), Buffer.from("x")]), rest], null],
  ])(
    "gives the same bytes however the client's stream is split, for a stream with %s",
    async (_name, said, expected) => {
      const bytes = Buffer.concat(said);
      await fc.assert(
        fc.property(fc.array(fc.nat(), { maxLength: 6 }), (cuts) => {
          expect(passed(bytes, cuts)).toEqual(Buffer.concat(expected ?? said));
        }),
      );
    },
  );
});
