/** Streams for the keepers' property tests, split and damaged. FUZZ_RUNS runs them longer, and FUZZ_SEED with other cases. */
import { buildPacket } from "../../../../agent/connector/protocol/mysql-packets.ts";
import { fc } from "../../../tools/fuzz/property.ts";

export const RUNS = { numRuns: Number(process.env["FUZZ_RUNS"] ?? 300) };
/** The sizes of chunks, which are used in turn. */
export const sizes = fc.array(fc.integer({ min: 1, max: 40 }), { minLength: 1, maxLength: 8 });
export const WHOLE = [2 ** 30];

interface Change {
  stream: number;
  at: number;
  bytes: Uint8Array;
  /** How many bytes they replace; null for as many as they are. */
  removed: number | null;
}

const change = fc.record({
  stream: fc.nat(),
  at: fc.nat(),
  bytes: fc.uint8Array({ maxLength: 3 }),
  removed: fc.option(fc.nat(8), { freq: 2 }),
});
export const damage: fc.Arbitrary<Change[]> = fc.array(change, { maxLength: 4 });

export function damaged(streams: Buffer[], changes: Change[]): Buffer[] {
  return streams.map((whole, index) =>
    changes
      .filter(({ stream }) => stream % streams.length === index)
      .reduce((before, { at, bytes, removed }) => {
        const from = at % (before.length + 1);
        return Buffer.concat([before.subarray(0, from), bytes, before.subarray(from + (removed ?? bytes.length))]);
      }, whole),
  );
}

/** The connector uses a chunk's memory again. */
export function feed(bytes: Buffer, cuts: number[], take: (chunk: Buffer, isLast: boolean) => void): void {
  for (let at = 0, turn = 0; at < bytes.length; turn += 1) {
    const chunk = Buffer.from(bytes.subarray(at, (at += cuts[turn % cuts.length] ?? 1)));
    take(chunk, at >= bytes.length);
    chunk.fill(0xff);
  }
}

/** Packets of MySQL, numbered from `first`. */
export function packets(first: number, ...payloads: string[]): Buffer {
  return Buffer.concat(payloads.map((text, index) => buildPacket(first + index, Buffer.from(text, "latin1"))));
}

export const MYSQL_OK = "\0\0\0\x02\0\0\0";
export const GREETING = `\x0a8.4.0\0\x07\0\0\0abcdefgh\0\x01\x82\x2d\x02\0\x08\0\x15${"\0".repeat(10)}ijklmnopqrst\0`;
export const HELLO = `\x01\x82\x08\0${"\0".repeat(28)}app\0\x05proofcaching_sha2_password\0`;

/** Of a driver that names itself. */
export function helloOf(name: string, version: string, proof = "proof", plugin = "caching_sha2_password"): string {
  const counted = (text: string): string => String.fromCharCode(text.length) + text;
  const attributes = ["_client_name", name, "_client_version", version].map(counted).join("");
  return `\x01\x82\x18\0${"\0".repeat(28)}app\0${counted(proof)}${plugin}\0${counted(attributes)}`;
}
