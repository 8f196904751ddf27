/** What the connector must know of a database's protocol, until a client's session has begun. */
import type { Socket } from "node:net";
import type { ClientError } from "../refusal.ts";

export interface WireProtocol {
  /**
   * How many of a client's first bytes may go to a server that has not answered yet, and again to the next one if it
   * never does; `never` when these bytes may be sent only once.
   * Spec: DOOR-4
   */
  resendable: (early: Buffer) => number | "never";
  /** Whether a client's first bytes are a whole request to cancel a statement of another connection. */
  isCancel: (early: Buffer) => boolean;
  /** Tells whether a server's first bytes are an answer or only say "not now". */
  readFirstAnswer: (bytes: Buffer) => FirstAnswer;
  /** Refuses `client`, which has sent `early` so far, and closes it. Owns the socket from now on. */
  refuse: (client: Socket, early: Buffer, refusal: ClientError) => void;
  /** For one session of a reader on the primary. */
  readOnly: (ends: SessionEnds) => ReadOnlyFilter;
}

/** Changes the bytes of one direction, which it gets in their order. */
export type Edit = (bytes: Buffer) => Buffer;

/** Makes a session read-only. Spec: READ-3 */
export interface ReadOnlyFilter {
  toServer: Edit;
  toClient?: Edit;
  /** Whether bytes of the client wait for an answer of the server. No more are read meanwhile. */
  isHolding?: () => boolean;
}

export interface SessionEnds {
  /** Whether the client has come through the readers' port. */
  isReader?: boolean;
  /** Has `toServer` called again, without new bytes. */
  wakeClient: () => void;
  /** Sends these last bytes to the client, and closes the session. */
  refuse: (error: Buffer) => void;
}

// Reads a server's first message. An error that only says "not now" does not count as an answer: the client has
// received nothing yet, so the connection can wait for a server that is ready.

export type FirstAnswer =
  /** The bytes could still become a "not now". */
  | { kind: "incomplete" }
  /** Anything else: it must reach the client. */
  | { kind: "answer" }
  /** The server is starting up or shutting down, or another backend has crashed. */
  | { kind: "not-now"; sqlState: string };

/** admin_shutdown, crash_shutdown, cannot_connect_now */
const NOT_NOW = new Set(["57P01", "57P02", "57P03"]);
const ERROR_RESPONSE = 0x45;
const SQLSTATE_FIELD = 0x43;
const HEADER_BYTES = 5;
/** Longer than any of these messages. A larger length word belongs to another protocol. */
const LONGEST_ERROR_BYTES = 8_192;

/** Tells whether a server's first bytes are an answer or an ErrorResponse that means "not now". */
export function readFirstAnswer(bytes: Buffer): FirstAnswer {
  if (bytes.length === 0) return { kind: "incomplete" };
  if (bytes[0] !== ERROR_RESPONSE) return { kind: "answer" };
  if (bytes.length < HEADER_BYTES) return { kind: "incomplete" };
  const end = 1 + bytes.readUInt32BE(1);
  if (end < HEADER_BYTES || end > LONGEST_ERROR_BYTES) return { kind: "answer" };
  if (bytes.length < end) return { kind: "incomplete" };
  const sqlState = readSqlState(bytes.subarray(HEADER_BYTES, end));
  return sqlState !== null && NOT_NOW.has(sqlState) ? { kind: "not-now", sqlState } : { kind: "answer" };
}

/** An ErrorResponse is a list of fields, each a type byte and a text ended by a zero byte; a zero byte ends the list. */
function readSqlState(fields: Buffer): string | null {
  let at = 0;
  while (at < fields.length && fields[at] !== 0) {
    const end = fields.indexOf(0, at + 1);
    if (end < 0) return null;
    if (fields[at] === SQLSTATE_FIELD) return fields.toString("latin1", at + 1, end);
    at = end + 1;
  }
  return null;
}

/** Where a connector says what it does. */
export interface ConnectorLog {
  info(fields: object, message: string): void;
  warn(fields: object, message: string): void;
}
