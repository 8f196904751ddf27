/**
 * Turns a MariaDB client's `KILL` into `KILL SOFT`. An ordinary one ends a commit's wait for a replica, and the server
 * then reports success for that commit and all that wait with it. A soft one interrupts every statement but such a
 * commit, and the repair of a MyISAM or Aria table. Spec: COMMIT-3
 */
import { MAX_KILL_BYTES, mayKill } from "../cancel-signs.ts";
import type { Cargo } from "../carrier/slots.ts";
import { parseKills } from "./kill-parser.ts";
import { COM, HEADER_BYTES, type PacketHead, PacketRelay } from "./mysql-packets.ts";
import { OPAQUE_CAPABILITIES } from "./mysql-read-only.ts";
import type { SessionFilter } from "./wire-protocol.ts";

/** After a backslash, only the session's settings tell where a string ends. After CREATE, a routine's body may follow. */
const MAY_BE_DATA = /\\|\bcreate\b/i;

/** Returns the payload that replaces a command, or null if the command kills nothing. */
export function softenKills({ payload, length }: PacketHead): Buffer | null {
  if (!mayKill(payload, 0, length)) return null;
  if (payload[0] === COM.kill) return Buffer.from(`\u0003KILL SOFT ${payload.readUInt32LE(1)}`);
  const given = payload.toString("latin1", 1);
  let text = given;
  for (const { verb } of parseKills(given).kills.toReversed())
    if (!MAY_BE_DATA.test(given.slice(0, verb.start)))
      text = `${text.slice(0, verb.start)}KILL SOFT ${text.slice(verb.end)}`;
  return text === given ? null : Buffer.concat([payload.subarray(0, 1), Buffer.from(text, "latin1")]);
}

/** The filter of a session that is not kept. It cannot read one that the client encrypts or compresses. */
export class SoftKills implements SessionFilter {
  readonly #relay = new PacketRelay(
    MAX_KILL_BYTES,
    (head) => (head.sequence === 0 && !head.isWrapped && softenKills(head)) || "pass",
  );
  /** Null until the client has answered the greeting. */
  #isOpaque: boolean | null;

  /** Pass `agreed`, the negotiated capabilities, for a session that has already logged in. */
  constructor(agreed: number | null = null) {
    this.#isOpaque = agreed === null ? null : isOpaque(agreed);
  }

  readonly toServer = (bytes: Buffer): Buffer => {
    // The capabilities begin the client's first packet. A TLS hello, which is no packet, can follow in the same chunk.
    if (bytes.length > 0)
      this.#isOpaque ??= bytes.length < HEADER_BYTES + 4 || isOpaque(bytes.readUInt32LE(HEADER_BYTES));
    return this.#isOpaque === false ? this.#relay.pass(bytes) : bytes;
  };

  readonly findCargo = (): Cargo | null => {
    if (this.#isOpaque) return "anything";
    return this.#relay.isAtPacketBoundary ? "commands" : null;
  };
}

function isOpaque(capabilities: number): boolean {
  return (capabilities & OPAQUE_CAPABILITIES) !== 0;
}
