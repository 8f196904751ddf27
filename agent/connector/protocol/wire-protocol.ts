/** What the connector needs to know about a database's wire protocol until a client's session has begun. */
import type { Socket } from "node:net";
import type { Cargo } from "../carrier/slots.ts";
import type { ClientError } from "../refusal.ts";

export interface WireProtocol {
  /**
   * Returns how many of a client's first bytes may go to a server that has not responded yet, and be resent to the next
   * server if it never does. Returns `never` if the bytes may be sent only once. Spec: DOOR-4
   */
  resendable: (early: Buffer) => number | "never";
  /** Whether a client's first bytes are a complete request to cancel another connection's statement. */
  isCancel: (early: Buffer) => boolean;
  /** Classifies a server's first bytes as a real response, or as an error that means "not ready yet". */
  readFirstResponse: (bytes: Buffer) => FirstResponse;
  /** Refuses `client`, which has sent `early` so far, and closes it. Owns the socket from now on. */
  refuse: (client: Socket, early: Buffer, refusal: ClientError) => void;
  /** Creates the filter for one reader's session on the primary. */
  readOnly: (ends: SessionEnds) => SessionFilter;
  /** Creates the filter that a writer's session needs, if any, given the server's first bytes. */
  guard?: (first: Buffer) => SessionFilter | null;
}

/** Transforms the bytes of one direction. It is called with the chunks in order. */
export type ChunkTransform = (bytes: Buffer) => Buffer;

/** Changes the traffic of a session, for example to make it read-only. */
export interface SessionFilter {
  toServer: ChunkTransform;
  toClient?: ChunkTransform;
  /** Whether client bytes are held back until the server responds. Reading from the client pauses meanwhile. */
  isHolding?: () => boolean;
  /** What may bypass `toServer` from now on, so that the carrier thread can forward it. By default nothing may. */
  findCargo?: () => Cargo | null;
}

export interface SessionEnds {
  /** Whether the client has come through the readers' port. */
  isReader?: boolean;
  /** Makes the session call `toServer` again, without new bytes. */
  wakeClient: () => void;
  /** Sends these last bytes to the client, and closes the session. */
  refuse: (error: Buffer) => void;
}

// The classification of a server's first message. An error that only means "not ready yet" does not count as a
// response: the client has received nothing, so it can wait for a server that is ready.

export type FirstResponse =
  /** More bytes are needed to rule out `not-now`. */
  | { kind: "incomplete" }
  /** Anything else: it must reach the client. */
  | { kind: "answer" }
  /** The server is starting up or shutting down, or another backend has crashed. */
  | { kind: "not-now"; sqlState: string };

/** admin_shutdown, crash_shutdown, cannot_connect_now */
const NOT_READY_SQLSTATES = new Set(["57P01", "57P02", "57P03"]);
const ERROR_RESPONSE = 0x45;
const SQLSTATE_FIELD = 0x43;
const HEADER_BYTES = 5;
/** Longer than any of these errors. A larger length field means that the peer speaks another protocol. */
const MAX_ERROR_BYTES = 8_192;

/**
 * Classifies a PostgreSQL server's first bytes as a real response, or as an ErrorResponse that means "not ready yet".
 */
export function readFirstResponse(bytes: Buffer): FirstResponse {
  if (bytes.length === 0) return { kind: "incomplete" };
  if (bytes[0] !== ERROR_RESPONSE) return { kind: "answer" };
  if (bytes.length < HEADER_BYTES) return { kind: "incomplete" };
  const end = 1 + bytes.readUInt32BE(1);
  if (end < HEADER_BYTES || end > MAX_ERROR_BYTES) return { kind: "answer" };
  if (bytes.length < end) return { kind: "incomplete" };
  const sqlState = readSqlState(bytes.subarray(HEADER_BYTES, end));
  return sqlState !== null && NOT_READY_SQLSTATES.has(sqlState) ? { kind: "not-now", sqlState } : { kind: "answer" };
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

/** The logger interface that the connector needs. */
export interface ConnectorLog {
  info(fields: object, message: string): void;
  warn(fields: object, message: string): void;
}
