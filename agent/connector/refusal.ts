/** Refuses a client in PostgreSQL's protocol, so that its driver shows the reason. */
import type { Socket } from "node:net";
import { readFirstPacket } from "./first-packet.ts";

export interface ClientError {
  message: string;
  hint: string;
}

/** How long a client may take to send its startup packet and to close after the refusal. */
const REFUSAL_TIMEOUT_MS = 5_000;
/** cannot_connect_now: tells drivers that trying again can help. */
const CANNOT_CONNECT_NOW = "57P03";
/** Declines a request for encryption. */
const DECLINED = Buffer.from("N", "latin1");

/** A FATAL ErrorResponse of protocol version 3. */
export function encodeRefusal(refusal: ClientError, sqlState = CANNOT_CONNECT_NOW): Buffer {
  const fields = [
    ["S", "FATAL"],
    ["V", "FATAL"],
    ["C", sqlState],
    ["M", refusal.message],
    ["H", refusal.hint],
  ];
  const body = Buffer.from(`${fields.map(([type, text]) => `${type}${text}\0`).join("")}\0`, "utf8");
  const head = Buffer.alloc(5);
  head.write("E", 0, "latin1");
  head.writeUInt32BE(4 + body.length, 1);
  return Buffer.concat([head, body]);
}

/**
 * One step in refusing a client. `consumed` is the number of client bytes handled. `close` ends the connection after
 * the response, and `hang-up` ends it at once.
 */
export interface RefusalStep {
  response: Buffer;
  consumed: number;
  next: "listen" | "close" | "hang-up";
}

/**
 * Computes the response to a client that has sent `bytes` so far. Encryption requests are declined, and the startup
 * packet is refused.
 */
export function computeRefusalStep(bytes: Buffer, refusal: ClientError): RefusalStep {
  const packet = readFirstPacket(bytes);
  switch (packet.kind) {
    case "cancel":
    case "tls-hello":
    case "other":
      return { response: Buffer.alloc(0), consumed: 0, next: "hang-up" };
    case "incomplete":
      return { response: Buffer.alloc(0), consumed: 0, next: "listen" };
    case "startup":
    case "ssl-request":
    case "gss-request":
  }
  if (bytes.length < packet.length) return { response: Buffer.alloc(0), consumed: 0, next: "listen" };
  if (packet.kind === "startup") return { response: encodeRefusal(refusal), consumed: packet.length, next: "close" };
  const rest = computeRefusalStep(bytes.subarray(packet.length), refusal);
  return {
    response: Buffer.concat([DECLINED, rest.response]),
    consumed: packet.length + rest.consumed,
    next: rest.next,
  };
}

/**
 * Refuses `client`, which has sent `early` so far, and closes it. This takes ownership of the socket: the caller must
 * have removed its `data` and `end` listeners, and learns of the end from `close`.
 */
export function refuse(client: Socket, early: Buffer, refusal: ClientError): void {
  let received = early;
  let closing = false;
  const deadline = setTimeout(() => client.destroy(), REFUSAL_TIMEOUT_MS);
  client.once("close", () => clearTimeout(deadline));
  client.once("end", () => client.end());
  const onData = (chunk: Buffer): void => {
    // What comes after the refusal is read and dropped. Closing a socket with unread bytes would reset it, and the
    // reset could overtake the refusal.
    if (closing) return;
    received = Buffer.concat([received, chunk]);
    const { response, consumed, next } = computeRefusalStep(received, refusal);
    received = received.subarray(consumed);
    if (next === "hang-up") {
      client.destroy();
      return;
    }
    closing = next === "close";
    if (response.length > 0) client.write(response);
    if (closing) client.end();
  };
  client.on("data", onData);
  onData(Buffer.alloc(0));
  client.resume();
}

/** How long to wait for a client to accept the final bytes of its session. */
const FINAL_WRITE_TIMEOUT_MS = 1_000;

/**
 * Sends the final bytes of a session and closes without waiting for the client, as a server does. An idle client may
 * not read for hours.
 */
export function closeNowWith(client: Socket, last: Buffer): void {
  const deadline = setTimeout(() => client.destroy(), FINAL_WRITE_TIMEOUT_MS);
  client.once("close", () => clearTimeout(deadline));
  client.write(last);
  client.destroySoon();
}

/** Sends a client its final bytes, in any protocol, and waits for it to close. This takes ownership of the socket. */
export function closeWith(client: Socket, last: Buffer): void {
  const deadline = setTimeout(() => client.destroy(), REFUSAL_TIMEOUT_MS);
  client.once("close", () => clearTimeout(deadline));
  // What the client sends is read and dropped. Closing a socket with unread bytes would reset it, and the reset could
  // overtake these bytes.
  client.on("data", () => {});
  client.end(last);
  client.resume();
}
