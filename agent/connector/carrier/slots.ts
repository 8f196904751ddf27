/**
 * Memory shared by the connector and its carrier thread. Each flow (one direction of a session) that is lent to the
 * thread has a slot, with two descriptors and the time until which bytes may be forwarded.
 *
 * The connector owns the sockets. The thread uses their descriptors only between `acquire` and `release` or `giveBack`,
 * and the connector closes none before `withdraw` has returned. So no byte is written to a descriptor whose number has
 * been reused for another connection.
 */

/**
 * Increment this whenever the slots, or the thread's data or messages, change. After an upgrade, the thread's file on
 * disk can be newer than the running process.
 */
export const LAYOUT_VERSION = 2;

/** Flows beyond this number stay with the connector. */
export const SLOT_COUNT = 32_768;

/** What the thread may forward of a flow. `commands` are those of a MariaDB client, if they are whole and no `KILL`. */
export type Cargo = "anything" | "commands";

const EMPTY = 0;
const LENT = 1;
const IN_USE = 2;

/** The thread holds a slot only for two non-blocking system calls, so reaching this timeout means that it hangs. */
const WITHDRAW_TIMEOUT_MS = 10_000;
const POLL_EVERY_MS = 0.05;

export class Slots {
  readonly memory: SharedArrayBuffer;
  /**
   * Accessed without `Atomics`, which does not support floats. On x64 and arm64 each access is a single instruction.
   */
  readonly #provedUntilMs: Float64Array;
  readonly #states: Int32Array;
  readonly #sources: Int32Array;
  readonly #destinations: Int32Array;
  readonly #takesAnything: Uint8Array;

  constructor(memory = new SharedArrayBuffer(21 * SLOT_COUNT)) {
    this.memory = memory;
    this.#provedUntilMs = new Float64Array(memory, 0, SLOT_COUNT);
    this.#states = new Int32Array(memory, 8 * SLOT_COUNT, SLOT_COUNT);
    this.#sources = new Int32Array(memory, 12 * SLOT_COUNT, SLOT_COUNT);
    this.#destinations = new Int32Array(memory, 16 * SLOT_COUNT, SLOT_COUNT);
    this.#takesAnything = new Uint8Array(memory, 20 * SLOT_COUNT, SLOT_COUNT);
  }

  getCargo(slot: number): Cargo {
    return this.#takesAnything[slot] ? "anything" : "commands";
  }

  getSource(slot: number): number {
    return this.#sources[slot] ?? -1;
  }

  getDestination(slot: number): number {
    return this.#destinations[slot] ?? -1;
  }

  /** Sets the slot's forwarding deadline: from `untilMs` on the boot clock, no more bytes may be forwarded. */
  prove(slot: number, untilMs: number): void {
    this.#provedUntilMs[slot] = untilMs;
  }

  /**
   * Whether the flow's proof is still valid, so that it may forward data. This is checked before each chunk, because an
   * old primary would still process a COMMIT that reaches it late. Spec: DOOR-2
   */
  isProved(slot: number, nowMs: number): boolean {
    return nowMs < (this.#provedUntilMs[slot] ?? 0);
  }

  /** Makes a flow available to the thread. The connector calls this after it has set the deadline with `prove`. */
  lend(slot: number, source: number, destination: number, cargo: Cargo): void {
    this.#takesAnything[slot] = Number(cargo === "anything");
    this.#sources[slot] = source;
    this.#destinations[slot] = destination;
    Atomics.store(this.#states, slot, LENT);
  }

  /**
   * Called by the connector. Waits for a chunk in flight, then empties the slot. Returns false if the thread has
   * already given the flow back.
   */
  withdraw(slot: number): boolean {
    for (let waitedMs = 0; waitedMs < WITHDRAW_TIMEOUT_MS; waitedMs += POLL_EVERY_MS) {
      const found = Atomics.compareExchange(this.#states, slot, LENT, EMPTY);
      if (found !== IN_USE) return found === LENT;
      Atomics.wait(this.#states, slot, IN_USE, POLL_EVERY_MS);
    }
    throw new Error("the carrier's thread hangs in the middle of a chunk");
  }

  /** Called by the thread to lock the slot for one chunk. Returns false if the connector has taken the flow back. */
  acquire(slot: number): boolean {
    return Atomics.compareExchange(this.#states, slot, LENT, IN_USE) === LENT;
  }

  /** Called by the thread to unlock the slot after a chunk, if it goes on forwarding this flow. */
  release(slot: number): void {
    Atomics.store(this.#states, slot, LENT);
  }

  /** Called by the thread to return the flow to the connector. */
  giveBack(slot: number): void {
    Atomics.store(this.#states, slot, EMPTY);
  }
}
