/** Splits one direction of a PostgreSQL session into messages, and lets a handler replace them. Spec: KEEP-5 */
import { ByteQueue, NOTHING } from "../../bytes.ts";
import { HEADER_BYTES } from "./messages.ts";

/** A longer message passes uninspected. */
const MAX_READ_BYTES = 65_536;

export interface MessageHandler {
  /** Whether a message of this type is buffered until it is complete, so that `handle` can inspect it. */
  reads: (type: string) => boolean;
  /**
   * Called for each message. `frame` includes the header, and is null for a message that is not inspected; its buffer
   * is reused after the call. `next` is the byte after the message, if that has arrived. A returned buffer replaces
   * `frame`, or is inserted before a message that is not inspected.
   */
  handle: (type: string, frame: Buffer | null, next: number | undefined) => Buffer | undefined;
}

export class MessageRelay {
  readonly #handler: MessageHandler;
  readonly #buffered = new ByteQueue();
  /** The bytes that are still to come of a message that is not inspected. It is infinite after an invalid length. */
  #remaining = 0;
  #isStopped = false;

  constructor(handler: MessageHandler) {
    this.#handler = handler;
  }

  /** Whether the forwarded bytes end at a message boundary. */
  get isAtBorder(): boolean {
    return this.#remaining === 0;
  }

  /** Whether a partial message is buffered. */
  get isBuffering(): boolean {
    return this.#buffered.length > 0;
  }

  /** Drops all further bytes, except the handler's result for the current message. */
  stop(): void {
    this.#isStopped = true;
  }

  /** Takes the next chunk and returns the bytes to forward now, which may share memory with `chunk`. */
  pass(chunk: Buffer): Buffer {
    if (this.#isStopped) return NOTHING;
    return this.#buffered.feed(chunk, (bytes, passed) => this.#scan(bytes, passed));
  }

  /** Appends the bytes to forward to `passed`, and returns how many input bytes were consumed. */
  #scan(bytes: Buffer, passed: Buffer[]): number {
    let from = 0;
    let at = 0;
    for (;;) {
      const skipped = Math.min(this.#remaining, bytes.length - at);
      this.#remaining -= skipped;
      at += skipped;
      if (at + HEADER_BYTES > bytes.length) break;
      const type = String.fromCodePoint(bytes[at] ?? 0);
      const length = bytes.readInt32BE(at + 1) + 1;
      if (length < HEADER_BYTES) {
        this.#remaining = Infinity;
        continue;
      }
      const isRead = length <= MAX_READ_BYTES && this.#handler.reads(type);
      const end = isRead ? at + length : at;
      if (end > bytes.length) break;
      const result = this.#handler.handle(type, isRead ? bytes.subarray(at, end) : null, bytes[at + length]);
      if (result) {
        passed.push(bytes.subarray(from, at), result);
        from = end;
      }
      if (this.#isStopped) return bytes.length;
      if (!isRead) this.#remaining = length;
      at = end;
    }
    passed.push(at - from === bytes.length ? bytes : bytes.subarray(from, at));
    return at;
  }
}
