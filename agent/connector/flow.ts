/**
 * One direction of a session: passes chunks from `source` to `destination`, and asks `mayForward` before each of them.
 *
 * At most one chunk is under way. Bytes in a stream's queue would be written later without another check of the proof.
 * So if the kernel has not taken a whole chunk, reading stops until it has.
 */
import type { Socket } from "node:net";
import { writeAtOnce } from "./direct-write.ts";
import { readChunks } from "./kept-buffer.ts";

const NOTHING = Buffer.alloc(0);

export interface FlowOptions {
  source: Socket;
  destination: Socket;
  /** Bytes that were read from the source before the flow began. */
  first: Buffer;
  /** Changes each chunk before it goes to the destination. */
  edit?: (chunk: Buffer) => Buffer;
  mayForward: () => boolean;
}

export class Flow {
  readonly #source: Socket;
  readonly #destination: Socket;
  readonly #mayForward: () => boolean;
  #waiting: Buffer | null;
  #isFlushing = false;
  #hasForwarded = false;
  #sourceEnded: boolean;

  /** Takes over reading a paused `source`; nothing moves before the first `advance`. */
  constructor({ source, destination, first, edit, mayForward }: FlowOptions) {
    this.#source = source;
    this.#destination = destination;
    this.#mayForward = mayForward;
    this.#waiting = first.length > 0 ? first : null;
    this.#sourceEnded = source.readableEnded;
    readChunks(source, (chunk) => {
      this.#waiting = edit ? edit(chunk) : chunk;
      this.advance();
    });
    source.once("end", () => {
      this.#sourceEnded = true;
      this.advance();
    });
  }

  /** Whether any byte has been forwarded. */
  get hasForwarded(): boolean {
    return this.#hasForwarded;
  }

  /**
   * Forwards the waiting chunk if allowed, and reads on. Called for each chunk, and when a proof has come.
   * Spec: DOOR-2
   */
  advance(): void {
    if (this.#isFlushing) return;
    if (this.#waiting && !this.#forward(this.#waiting)) {
      this.#source.pause();
      return;
    }
    // An end carries no bytes and acknowledges nothing, so it needs no proof.
    if (this.#sourceEnded) this.#destination.end();
    else if (this.#source.isPaused()) this.#source.resume();
  }

  /** Writes `chunk` if that is allowed; true if the kernel has taken all of it. Spec: DOOR-2 */
  #forward(chunk: Buffer): boolean {
    if (!this.#mayForward()) return false;
    this.#waiting = null;
    this.#hasForwarded = true;
    const taken = writeAtOnce(this.#destination, chunk);
    if (taken === chunk.length) return true;
    this.#destination.write(chunk.subarray(taken));
    this.#isFlushing = this.#destination.writableLength > 0;
    // The kernel takes most chunks at once. Node would report each of them in a turn of its own.
    if (this.#isFlushing) this.#destination.write(NOTHING, this.#flushed);
    return !this.#isFlushing;
  }

  readonly #flushed = (): void => {
    this.#isFlushing = false;
    this.advance();
  };
}
