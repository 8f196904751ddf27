/**
 * What the connector and its carrier's thread share: for each flow that is lent, two descriptors and the end of its proof.
 *
 * The connector owns the sockets. The thread uses their descriptors only between `acquire` and `release` or `giveBack`, and the connector
 * closes none before `withdraw` has returned. So no byte goes to a descriptor whose number has passed to another connection.
 */

/** To be raised with each change of the slots, or of the thread's data and messages: its file can be newer than a running agent. */
export const LAYOUT = 1;

/** Further flows stay with the connector. */
export const SLOT_COUNT = 32_768;

const EMPTY = 0;
const LENT = 1;
const IN_USE = 2;

/** The thread holds a slot for two system calls that do not wait. */
const LONGEST_USE_MS = 10_000;
const POLL_EVERY_MS = 0.05;

export class Slots {
  readonly memory: SharedArrayBuffer;
  /** Read and written without `Atomics`, which has no fractions. On x64 and arm64 that is one instruction. */
  readonly #provedUntilMs: Float64Array;
  readonly #states: Int32Array;
  readonly #sources: Int32Array;
  readonly #destinations: Int32Array;

  constructor(memory = new SharedArrayBuffer(20 * SLOT_COUNT)) {
    this.memory = memory;
    this.#provedUntilMs = new Float64Array(memory, 0, SLOT_COUNT);
    this.#states = new Int32Array(memory, 8 * SLOT_COUNT, SLOT_COUNT);
    this.#sources = new Int32Array(memory, 12 * SLOT_COUNT, SLOT_COUNT);
    this.#destinations = new Int32Array(memory, 16 * SLOT_COUNT, SLOT_COUNT);
  }

  sourceOf(slot: number): number {
    return this.#sources[slot] ?? -1;
  }

  destinationOf(slot: number): number {
    return this.#destinations[slot] ?? -1;
  }

  /** `untilMs`: the first instant of the boot clock at which no bytes may pass. */
  prove(slot: number, untilMs: number): void {
    this.#provedUntilMs[slot] = untilMs;
  }

  /** Spec: DOOR-2 */
  isProved(slot: number, nowMs: number): boolean {
    return nowMs < (this.#provedUntilMs[slot] ?? 0);
  }

  /** For the connector, after `prove`. */
  lend(slot: number, source: number, destination: number): void {
    this.#sources[slot] = source;
    this.#destinations[slot] = destination;
    Atomics.store(this.#states, slot, LENT);
  }

  /** For the connector: waits for a chunk that is under way, and empties the slot. False if the thread has given the flow back before. */
  withdraw(slot: number): boolean {
    for (let waitedMs = 0; waitedMs < LONGEST_USE_MS; waitedMs += POLL_EVERY_MS) {
      const found = Atomics.compareExchange(this.#states, slot, LENT, EMPTY);
      if (found !== IN_USE) return found === LENT;
      Atomics.wait(this.#states, slot, IN_USE, POLL_EVERY_MS);
    }
    throw new Error("the carrier's thread hangs in the middle of a chunk");
  }

  /** For the thread. False if the flow has been withdrawn. */
  acquire(slot: number): boolean {
    return Atomics.compareExchange(this.#states, slot, LENT, IN_USE) === LENT;
  }

  /** For the thread, which keeps the flow. */
  release(slot: number): void {
    Atomics.store(this.#states, slot, LENT);
  }

  /** For the thread, which gives the flow back. */
  giveBack(slot: number): void {
    Atomics.store(this.#states, slot, EMPTY);
  }
}
