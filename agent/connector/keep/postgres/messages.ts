/**
 * Builds and reads the PostgreSQL messages that follow the startup: a type byte, a four-byte length and the body. Text
 * is decoded as latin1, so that each character is one byte.
 */
import type { Channel } from "../channel.ts";
import { CannotMove } from "../errors.ts";

export const HEADER_BYTES = 5;
/** A longer message is processed in parts of this size. */
export const MAX_PART_BYTES = 1_048_576;
/** Each part repeats the end of the previous one, so that no name is missed at the boundary. */
const OVERLAP_BYTES = 1_024;

export interface Message {
  type: string;
  body: Buffer;
}

export function message(type: string, ...parts: (Buffer | string)[]): Buffer {
  const body = parts.map((part) => (typeof part === "string" ? Buffer.from(part, "latin1") : part));
  const length = body.reduce((sum, part) => sum + part.length, 4);
  return Buffer.concat([Buffer.from(type, "latin1"), int32(length), ...body]);
}

export function int32(value: number): Buffer {
  const bytes = Buffer.alloc(4);
  bytes.writeUInt32BE(value);
  return bytes;
}

export function int16(value: number): Buffer {
  return int32(value).subarray(2);
}

/** Reads the NUL-terminated string that starts at `at`. Without a terminator, it extends to the end of the body. */
export function readCString(body: Buffer, at: number): string {
  const end = body.indexOf(0, at);
  return body.toString("latin1", at, end < 0 ? body.length : end);
}

export async function readMessage(channel: Channel, maxBytes: number): Promise<Message> {
  const header = await channel.peek(HEADER_BYTES);
  const length = header.readUInt32BE(1);
  if (length < 4) throw new Error("a message has no valid length");
  if (length > maxBytes) throw new CannotMove("too-large", `a message is longer than ${maxBytes} bytes`);
  const frame = await channel.read(1 + length);
  return { type: frame.toString("latin1", 0, 1), body: frame.subarray(HEADER_BYTES) };
}

/** Returns the SQLSTATE (C) and message (M) fields of an ErrorResponse. */
export function parseErrorResponse(body: Buffer): { sqlState: string; text: string } {
  const fields = body.toString("utf8").split("\0");
  const field = (code: string): string => fields.find((each) => each.startsWith(code))?.slice(1) ?? "";
  return { sqlState: field("C"), text: field("M") };
}

export interface MessageWatcher {
  /** Called when a message begins. Returns whether its body is wanted. */
  begins: (type: string) => boolean;
  /** Called with a wanted body, or with a part of a long one. The buffer is reused after the call. */
  body: (type: string, part: Buffer, position: "whole" | "first" | "later") => void;
}

/** Finds the message boundaries in one direction of a session, without holding any bytes back. Spec: KEEP-5 */
export class MessageScanner {
  readonly #watcher: MessageWatcher;
  readonly #header = Buffer.alloc(HEADER_BYTES);
  #headerBytes = 0;
  #type = "";
  /** The bytes of the current body that are still to come. */
  #remaining = 0;
  /** The buffer that collects the body, or null if the body is not wanted. */
  #part: Buffer | null = null;
  #filled = 0;
  #isFirstPart = true;
  #isOutOfSync = false;

  constructor(watcher: MessageWatcher) {
    this.#watcher = watcher;
  }

  /** Whether the bytes so far end at a message boundary. After an invalid length, this stays false for good. */
  get isAtBorder(): boolean {
    return this.#headerBytes === 0 && this.#remaining === 0 && !this.#isOutOfSync;
  }

  scan(chunk: Buffer): void {
    for (let at = 0; at < chunk.length && !this.#isOutOfSync;)
      at = this.#remaining > 0 ? this.#continueBody(chunk, at) : this.#readHeader(chunk, at);
  }

  #readHeader(chunk: Buffer, from: number): number {
    let at = from;
    while (this.#headerBytes < HEADER_BYTES && at < chunk.length) this.#header[this.#headerBytes++] = chunk[at++] ?? 0;
    if (this.#headerBytes < HEADER_BYTES) return at;
    this.#headerBytes = 0;
    this.#type = String.fromCodePoint(this.#header[0] ?? 0);
    const length = this.#header.readInt32BE(1) - 4;
    this.#isOutOfSync = length < 0;
    if (this.#isOutOfSync) return at;
    const isWanted = this.#watcher.begins(this.#type);
    if (at + length <= chunk.length && length <= MAX_PART_BYTES) {
      if (isWanted) this.#watcher.body(this.#type, chunk.subarray(at, at + length), "whole");
      return at + length;
    }
    this.#part = isWanted ? Buffer.allocUnsafe(Math.min(length, MAX_PART_BYTES)) : null;
    [this.#remaining, this.#filled, this.#isFirstPart] = [length, 0, true];
    return at;
  }

  #continueBody(chunk: Buffer, at: number): number {
    const part = this.#part;
    const bytes = Math.min(this.#remaining, chunk.length - at, part ? part.length - this.#filled : Infinity);
    this.#remaining -= bytes;
    if (!part) return at + bytes;
    this.#filled += chunk.copy(part, this.#filled, at, at + bytes);
    if (this.#remaining > 0 && this.#filled < part.length) return at + bytes;
    const position = this.#isFirstPart ? (this.#remaining === 0 ? "whole" : "first") : "later";
    this.#watcher.body(this.#type, part.subarray(0, this.#filled), position);
    if (this.#remaining === 0) this.#part = null;
    else this.#filled = part.copy(part, 0, part.length - OVERLAP_BYTES);
    this.#isFirstPart = false;
    return at + bytes;
  }
}
