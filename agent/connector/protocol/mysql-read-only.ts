/**
 * Keeps a reader's session on a MariaDB or MySQL primary read-only, so that a write fails there as it does on a
 * replica.
 *
 * The login cannot carry settings. So the client's first command is held until the server has confirmed the connector's
 * SET SESSION TRANSACTION READ ONLY, and the same happens after each command that resets the session. The connector
 * must be able to read the packets for this, so it removes compression and end-to-end TLS from the server's greeting.
 * Spec: READ-3
 */
import { randomBytes } from "node:crypto";
import { NOTHING } from "../bytes.ts";
import {
  COM,
  ERROR_PACKET,
  errorPacket,
  type PacketHead,
  buildPacket,
  PacketRelay,
  type PacketAction,
} from "./mysql-packets.ts";
import type { SessionFilter, SessionEnds } from "./wire-protocol.ts";

const CLIENT_COMPRESS = 1 << 5;
const CLIENT_SSL = 1 << 11;
const CLIENT_ZSTD = 1 << 26;
const CLIENT_QUERY_ATTRIBUTES = 1 << 27;
export const OPAQUE_CAPABILITIES = CLIENT_COMPRESS | CLIENT_SSL | CLIENT_ZSTD;
export const WANTS_TLS_OR_COMPRESSION = "the client asks for TLS or compression";

/** How much of each payload is inspected. */
const HEAD_BYTES = 1_024;
const OK_PACKET = 0x00;
const GREETING = 0x0a;
/** The query attributes prefix of COM_QUERY: zero parameters, one parameter set. */
const NO_ATTRIBUTES = "\u0000\u0001";
/** The bytes before the message in an ERR packet: the marker, the error code and the SQLSTATE. */
const ERROR_HEAD_BYTES = 9;
/** ER_NOT_SUPPORTED_YET */
const NOT_SUPPORTED = { code: 1_235, sqlState: "42000" };

type ReadOnlyPhase =
  | "greeting"
  /** A login or a reset is under way, and ends with OK or an error. Even one that fails may have reset the session. */
  | "resetting"
  /** No response is outstanding, and the session is not read-only yet. */
  | "writable"
  | "setting"
  | "read-only"
  /** A reset is waiting for the responses to earlier commands, which the client may have pipelined. */
  | "draining"
  | "refused";

/**
 * Filters the session of a reader that was sent to the primary because no replica could serve it. No command passes
 * until the server has confirmed that the session is read-only. Spec: READ-3
 */
export class MysqlReadOnly implements SessionFilter {
  readonly #ends: SessionEnds;
  readonly #fromClient = new PacketRelay(HEAD_BYTES, (head) => this.#handleClientPacket(head));
  readonly #fromServer = new PacketRelay(HEAD_BYTES, (head) => this.#handleServerPacket(head));
  /**
   * A deliberately invalid statement. The syntax error that quotes it marks the end of the earlier responses, so they
   * need not be parsed.
   */
  readonly #marker = `interrex_read_only_fallback_${randomBytes(8).toString("hex")}`;
  #phase: ReadOnlyPhase = "greeting";
  #offered = 0;
  /** The capabilities that both sides have; null until the client has answered the greeting. */
  #agreed: number | null = null;
  /** The connector's own statement, to be sent after the client packets that are being forwarded. */
  #injected: Buffer = NOTHING;

  /** Pass `agreed`, the negotiated capabilities, for a session that has already logged in. */
  constructor(ends: SessionEnds, agreed: number | null = null) {
    this.#ends = ends;
    this.#agreed = agreed;
    if (agreed !== null) this.#phase = "writable";
  }

  readonly isHolding = (): boolean => this.#fromClient.isHolding;

  readonly toServer = (bytes: Buffer): Buffer => {
    const passed = this.#fromClient.pass(bytes);
    const injected = this.#injected;
    this.#injected = NOTHING;
    return Buffer.concat([passed, injected]);
  };

  readonly toClient = (bytes: Buffer): Buffer => {
    const passed = this.#fromServer.pass(bytes);
    if (this.#fromClient.isHolding) this.#ends.wakeClient();
    return passed;
  };

  #handleClientPacket(packet: PacketHead): PacketAction {
    const phase = this.#phase;
    if (phase === "refused") return "drop";
    if (phase === "greeting") return "hold";
    if (this.#agreed === null) return this.#handleLogin(packet);
    if (packet.sequence !== 0 || packet.isWrapped) return "pass";
    if (phase !== "writable" && phase !== "read-only") return "hold";
    const [command] = packet.payload;
    if (command === COM.quit) return "pass";
    if (command === COM.resetConnection || command === COM.changeUser) {
      if (phase === "read-only") return this.#injectQuery(this.#marker, "draining");
      this.#phase = "resetting";
      return "pass";
    }
    if (phase === "writable") return this.#injectQuery("SET SESSION TRANSACTION READ ONLY", "setting");
    if (packet.length <= HEAD_BYTES && (command === COM.query || command === COM.prepare)) keepReadOnly(packet.payload);
    return "pass";
  }

  #handleLogin({ sequence, payload }: PacketHead): PacketAction {
    const wanted = payload.length < 4 ? 0 : payload.readUInt32LE(0);
    if ((wanted & OPAQUE_CAPABILITIES) !== 0) return this.#refuse(sequence + 1, WANTS_TLS_OR_COMPRESSION);
    this.#agreed = wanted & this.#offered;
    return "pass";
  }

  #handleServerPacket({ sequence, payload }: PacketHead): PacketAction {
    const [kind] = payload;
    switch (this.#phase) {
      case "greeting":
        if (kind === GREETING) this.#offered = stripCapabilities(payload);
        this.#phase = "resetting";
        return "pass";
      case "resetting":
        if (kind === OK_PACKET || kind === ERROR_PACKET) this.#phase = "writable";
        return "pass";
      case "setting":
        if (kind !== OK_PACKET) return this.#refuse(sequence, payload.toString("utf8", ERROR_HEAD_BYTES));
        this.#phase = "read-only";
        return "drop";
      case "draining":
        if (kind !== ERROR_PACKET || !payload.includes(this.#marker)) return "pass";
        this.#phase = "writable";
        return "drop";
      case "writable":
      case "read-only":
        return "pass";
      case "refused":
        return "drop";
    }
  }

  /** Sends a statement of the connector's own, and holds the client's packet until the server responds. */
  #injectQuery(statement: string, phase: ReadOnlyPhase): PacketAction {
    const attributes = ((this.#agreed ?? 0) & CLIENT_QUERY_ATTRIBUTES) === 0 ? "" : NO_ATTRIBUTES;
    this.#injected = buildPacket(
      0,
      Buffer.concat([Buffer.of(COM.query), Buffer.from(attributes + statement, "latin1")]),
    );
    this.#phase = phase;
    return "hold";
  }

  #refuse(sequence: number, why: string): PacketAction {
    this.#phase = "refused";
    this.#ends.refuse(fallbackRefusal(sequence, why));
    return "drop";
  }
}

export function fallbackRefusal(sequence: number, why: string): Buffer {
  const text = `no replica serves readers, and read_only_fallback cannot make a session on the primary read-only: ${why}`;
  return errorPacket(sequence, { ...NOT_SUPPORTED, text });
}

/** Removes TLS and compression from the server's greeting in place, and returns the remaining capabilities. */
function stripCapabilities(greeting: Buffer): number {
  // The server version is NUL-terminated. The connection id, 8 bytes of the challenge and a filler follow it.
  const low = greeting.indexOf(0, 1) + 14;
  const high = low + 5;
  if (greeting.length < high + 2) return 0;
  const offered = (greeting.readUInt16LE(low) | (greeting.readUInt16LE(high) << 16)) & ~OPAQUE_CAPABILITIES;
  greeting.writeUInt16LE(offered & 0xffff, low);
  greeting.writeUInt16LE(offered >>> 16, high);
  return offered;
}

/** Matches only statements without quotes, so that no string value is ever changed. */
const SET_OR_START = /^\s*(?:\/\*[^*]*\*\/\s*)?(?:set|start)\s[^'"`]*$/i;
const READ_WRITE = /(\btransaction\s[\w\s,]*\bread\s+)write\b/gi;

/**
 * Rewrites READ WRITE to READ ONLY. Drivers and pools send READ WRITE on their own, as JDBC's `setReadOnly(false)`
 * does, and on a replica that would not allow writes either.
 */
function keepReadOnly(payload: Buffer): void {
  const start = payload.toString("latin1", 1, 3) === NO_ATTRIBUTES ? 3 : 1;
  const statement = payload.toString("latin1", start);
  if (SET_OR_START.test(statement)) payload.write(statement.replaceAll(READ_WRITE, "$1ONLY "), start, "latin1");
}
