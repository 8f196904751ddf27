/** Finds PostgreSQL's messages in one direction, and lets them be changed. Spec: KEEP-5 */
import { ByteQueue, NOTHING } from "../../bytes.ts";
import { HEADER_BYTES } from "./messages.ts";

/** A longer message passes unread. */
const MAX_READ_BYTES = 65_536;

export interface Judge {
  /** Whether a message of this type is waited for until it is whole. */
  reads: (type: string) => boolean;
  /**
   * `whole` has its header, and is null for one that is not read; its memory is used again afterwards. `next` is the byte behind it, if
   * that has arrived. A result takes the place of `whole`, or goes before a message that is not read.
   */
  judge: (type: string, whole: Buffer | null, next: number | undefined) => Buffer | undefined;
}

export class MessageRelay {
  readonly #judge: Judge;
  readonly #kept = new ByteQueue();
  /** What is still to come of a message that is not read. Infinite after a length that no message can have. */
  #left = 0;
  #isStopped = false;

  constructor(judge: Judge) {
    this.#judge = judge;
  }

  /** Whether the bytes that have passed end with a whole message. */
  get isAtBorder(): boolean {
    return this.#left === 0;
  }

  /** Whether it waits for the rest of a message. */
  get isKeeping(): boolean {
    return this.#kept.length > 0;
  }

  /** Nothing passes any more, but the result for the message that is being judged. */
  stop(): void {
    this.#isStopped = true;
  }

  /** Takes the next bytes, and returns those that pass now, possibly in the memory of `chunk`. */
  pass(chunk: Buffer): Buffer {
    if (this.#isStopped) return NOTHING;
    return this.#kept.feed(chunk, (bytes, passed) => this.#scan(bytes, passed));
  }

  /** Adds to `passed`, and returns how many bytes are dealt with. */
  #scan(bytes: Buffer, passed: Buffer[]): number {
    let from = 0;
    let at = 0;
    for (;;) {
      const skipped = Math.min(this.#left, bytes.length - at);
      this.#left -= skipped;
      at += skipped;
      if (at + HEADER_BYTES > bytes.length) break;
      const type = String.fromCodePoint(bytes[at] ?? 0);
      const length = bytes.readInt32BE(at + 1) + 1;
      if (length < HEADER_BYTES) {
        this.#left = Infinity;
        continue;
      }
      const isRead = length <= MAX_READ_BYTES && this.#judge.reads(type);
      const end = isRead ? at + length : at;
      if (end > bytes.length) break;
      const result = this.#judge.judge(type, isRead ? bytes.subarray(at, end) : null, bytes[at + length]);
      if (result) {
        passed.push(bytes.subarray(from, at), result);
        from = end;
      }
      if (this.#isStopped) return bytes.length;
      if (!isRead) this.#left = length;
      at = end;
    }
    passed.push(at - from === bytes.length ? bytes : bytes.subarray(from, at));
    return at;
  }
}
