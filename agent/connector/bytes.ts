/** A buffer for bytes that cannot be processed until more arrive. */

export const NOTHING: Buffer = Buffer.alloc(0);

/**
 * Collects chunks in linear time and uses at most twice their total size, even if each chunk is one byte. A buffer
 * returned by `bytes` is never overwritten. Spec: KEEP-5
 */
export class ByteQueue {
  /** The first `#length` bytes are data, and the rest is spare capacity. */
  #memory = NOTHING;
  #length = 0;

  get length(): number {
    return this.#length;
  }

  get bytes(): Buffer {
    return this.#memory.subarray(0, this.#length);
  }

  /** Copies `chunk`. */
  push(chunk: Buffer): void {
    const length = this.#length + chunk.length;
    if (length > this.#memory.length) this.#memory = Buffer.concat([this.bytes], Math.max(length, 2 * this.#length));
    this.#length += chunk.copy(this.#memory, this.#length);
  }

  /**
   * Runs `scan` over the queued bytes followed by `chunk`, and queues whatever it does not consume. `scan` appends its
   * output to `passed`, and returns the number of bytes consumed. Returns that output, which may share memory with
   * `chunk`.
   */
  feed(chunk: Buffer, scan: (bytes: Buffer, passed: Buffer[]) => number): Buffer {
    const hasQueued = this.#length > 0;
    if (hasQueued) this.push(chunk);
    const passed: Buffer[] = [];
    const consumed = scan(hasQueued ? this.bytes : chunk, passed);
    if (hasQueued) this.take(consumed);
    else if (consumed < chunk.length) this.push(chunk.subarray(consumed));
    return passed.length > 1 ? Buffer.concat(passed) : (passed[0] ?? NOTHING);
  }

  /** Removes the first bytes, and returns them. */
  take(count: number = this.#length): Buffer {
    const taken = this.#memory.subarray(0, count);
    this.#length -= count;
    this.#memory = this.#length === 0 ? NOTHING : this.#memory.subarray(count);
    return taken;
  }
}
