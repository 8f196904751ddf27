/**
 * Parses a PostgreSQL client's first packet, just enough to decide which bytes may be resent if a server fails before
 * it responds, and how to refuse the client.
 *
 * Nothing after the first packet may reach a server that has not responded. A client may send its first statement
 * together with the startup packet, and a server whose responses are lost may still execute it. If it were resent to
 * the next primary, the statement would run twice.
 */

export type FirstPacket =
  /** Too short to tell, or only the beginning of a cancel request. */
  | { kind: "incomplete" }
  /** `length` is in bytes, including the length word. The packet may not have arrived completely. */
  | { kind: "startup" | "ssl-request" | "gss-request"; length: number }
  /** A CancelRequest. The server closes the connection without a response. */
  | { kind: "cancel" }
  /** TLS without an SSLRequest before it. */
  | { kind: "tls-hello" }
  /** Not the PostgreSQL protocol version 3. */
  | { kind: "other" };

/** PostgreSQL refuses longer startup packets itself. */
export const MAX_STARTUP_BYTES = 10_000;
const HEADER_BYTES = 8;
const CANCEL_REQUEST = 80877102;
const SSL_REQUEST = 80877103;
const GSS_REQUEST = 80877104;
const TLS_HANDSHAKE = 0x16;

/** Classifies a client's first bytes. */
export function readFirstPacket(bytes: Buffer): FirstPacket {
  if (bytes.length < 4) return { kind: "incomplete" };
  if (bytes[0] === TLS_HANDSHAKE && bytes[1] === 3) return { kind: "tls-hello" };
  const length = bytes.readUInt32BE(0);
  if (length < HEADER_BYTES || length > MAX_STARTUP_BYTES) return { kind: "other" };
  if (bytes.length < HEADER_BYTES) return { kind: "incomplete" };
  const code = bytes.readUInt32BE(4);
  if (code === SSL_REQUEST) return { kind: "ssl-request", length };
  if (code === GSS_REQUEST) return { kind: "gss-request", length };
  if (code === CANCEL_REQUEST) return { kind: bytes.length < length ? "incomplete" : "cancel" };
  return code >>> 16 === 3 ? { kind: "startup", length } : { kind: "other" };
}

/**
 * Returns how many of a client's first `available` bytes may go to a server that has not responded yet, and be resent
 * to the next server if it never does. Returns `never` if the bytes may be sent only once. Spec: DOOR-4
 */
export function resendableBytes(packet: FirstPacket, available: number): number | "never" {
  switch (packet.kind) {
    case "incomplete":
    case "tls-hello":
      return available;
    case "startup":
    case "ssl-request":
    case "gss-request":
      return Math.min(available, packet.length);
    case "cancel":
    case "other":
      return "never";
  }
}
