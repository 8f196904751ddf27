/**
 * Forwards the traffic of a busy connector in a dedicated thread, the carrier. For small chunks, Node's event loop adds
 * about 50% to the time spent in the kernel.
 *
 * A flow (one direction of a session) is only lent to the thread. The connector still owns the sockets and makes every
 * decision about them. It takes the flow back on EOF, an error or a full send buffer. It also does so when the route's
 * proof (its time-limited permission to forward to that server) expires. The thread runs only while there is traffic.
 */
import { closeSync } from "node:fs";
import { constants } from "node:os";
import { getSystemErrorName } from "node:util";
import { Worker } from "node:worker_threads";
import { getDescriptor, type KeptBufferSocket } from "../socket-io.ts";
import type { ConnectorLog } from "../protocol/wire-protocol.ts";
import { type Cargo, LAYOUT_VERSION, SLOT_COUNT, Slots } from "./slots.ts";
import { loadSystemCalls, type SystemCalls } from "./system-calls.ts";
import type { Leftover, ThreadData, ThreadMessage } from "./thread.ts";

const THREAD_PROGRAM = new URL(import.meta.url.endsWith(".ts") ? "thread.ts" : "carrier.cjs", import.meta.url);

/**
 * The thread starts when `chunks` chunks arrive within `busyMs`. It exits if its idle time adds up to `quietMs` before
 * it has forwarded another `chunks` chunks.
 */
export interface CarrierThresholds {
  chunks: number;
  busyMs: number;
  quietMs: number;
}

const THRESHOLDS: CarrierThresholds = { chunks: 1_000, busyMs: 1_000, quietMs: 60_000 };

/**
 * A flow with no bytes in flight, offered to the carrier. The caller must pause the source as soon as the flow is lent.
 */
export interface FlowOffer {
  source: KeptBufferSocket;
  destination: KeptBufferSocket;
  cargo: Cargo;
  /** Returns for how many more milliseconds bytes may be forwarded. */
  provedForMs: () => number;
  /** Called when the flow returns to the connector. `bytes` were read but not yet written, and with `needsEdit` are no cargo. */
  onReturned: (bytes: Buffer | null, needsEdit: boolean) => void;
}

export interface Loan {
  /**
   * Updates the time until which the thread may forward this flow. Must be called whenever that time (`provedForMs`)
   * has changed.
   */
  renew: () => void;
}

interface CarrierThread {
  worker: Worker;
  system: SystemCalls;
  epoll: number;
  slots: Slots;
  isReady: boolean;
}

export class Carrier {
  readonly #log: ConnectorLog;
  readonly #thresholds: CarrierThresholds;
  /** For each slot in use, the callback that returns its flow to the connector. */
  readonly #loans = new Map<number, (left: Leftover) => void>();
  /** Freed slots, ready for reuse. Slots from `#loans.size + #spareSlots.length` upward have never been used. */
  readonly #spareSlots: number[] = [];
  #thread: CarrierThread | null = null;
  #isDisabled = false;
  #counted = { chunks: 0, sinceMs: performance.now() };

  constructor(log: ConnectorLog, thresholds = THRESHOLDS) {
    this.#log = log;
    this.#thresholds = thresholds;
  }

  /** The number of flows that are lent to the thread. */
  get lent(): number {
    return this.#loans.size;
  }

  /** Counts a chunk that the connector forwarded itself, and starts the thread once the rate is high enough. */
  countChunk(): void {
    if (this.#thread || this.#isDisabled) return;
    const { chunks, busyMs } = this.#thresholds;
    this.#counted.chunks += 1;
    if (this.#counted.chunks < chunks) return;
    if (performance.now() - this.#counted.sinceMs <= busyMs) this.#start();
    this.#counted = { chunks: 0, sinceMs: performance.now() };
  }

  /** Lends a flow to the thread. Returns null if the thread cannot take it. */
  take({ source, destination, cargo, provedForMs, onReturned }: FlowOffer): Loan | null {
    const thread = this.#thread;
    if (!thread?.isReady) return null;
    const [from, to] = [getDescriptor(source), getDescriptor(destination)];
    const slot = this.#spareSlots.at(-1) ?? this.#loans.size;
    if (from < 0 || to < 0 || slot >= SLOT_COUNT) return null;
    const { system, epoll, slots } = thread;
    if (system.watch(epoll, from, slot) < 0) return null;
    this.#spareSlots.pop();

    // The clock is read first, so that a stall between the two calls makes the forwarding deadline earlier, never
    // later.
    const renew = (): void => slots.prove(slot, system.bootNowMs() + provedForMs());
    // The flow must be withdrawn before either socket closes, because its descriptor number can then be reused.
    // Spec: DOOR-3
    const recall = (): void => {
      if (this.#thread !== thread || !this.#withdraw(thread, slot)) return;
      system.unwatch(epoll, from);
      this.#endLoan(slot, {});
    };
    this.#loans.set(slot, ({ bytes, errno, needsEdit = false }) => {
      for (const socket of [source, destination]) socket.off("closing", recall);
      if (errno !== undefined) source.destroy(new Error(`read ${getSystemErrorName(errno)}`));
      onReturned(bytes ? Buffer.from(bytes.buffer, bytes.byteOffset, bytes.length) : null, needsEdit);
    });
    for (const socket of [source, destination]) socket.on("closing", recall);
    renew();
    slots.lend(slot, from, to, cargo);
    return { renew };
  }

  /** Stops the thread permanently. Sessions that are still lent to it are cut. */
  async close(): Promise<void> {
    this.#isDisabled = true;
    await this.#thread?.worker.terminate();
  }

  #start(): void {
    let epoll = -1;
    try {
      const system = loadSystemCalls();
      epoll = system.createEpoll();
      if (epoll < 0) throw new Error(`epoll_create1: ${getSystemErrorName(epoll)}`);
      const slots = new Slots();
      const { chunks, quietMs } = this.#thresholds;
      const workerData: ThreadData = {
        layout: LAYOUT_VERSION,
        epoll,
        memory: slots.memory,
        quiet: { chunks, forMs: quietMs },
      };
      const worker = new Worker(THREAD_PROGRAM, { workerData, resourceLimits: { maxYoungGenerationSizeMb: 2 } });
      const thread = { worker, system, epoll, slots, isReady: false };
      worker.on("message", (message: ThreadMessage) => this.#onMessage(thread, message));
      worker.on("error", (error) => this.#fail(error));
      worker.once("exit", (status) => this.#onExit(thread, status));
      worker.unref();
      this.#thread = thread;
    } catch (error) {
      if (epoll >= 0) closeSync(epoll);
      this.#fail(error);
    }
  }

  #onMessage(thread: CarrierThread, message: ThreadMessage): void {
    if (message.kind === "given-back") return this.#endLoan(message.slot, message.left);
    thread.isReady = true;
    this.#log.info({}, "a carrier thread takes busy sessions of the connector");
  }

  /**
   * Takes a flow back from the thread. If the thread hangs, this stops it and throws. The socket that is being closed
   * then never releases its descriptor, so the thread cannot write to a reused descriptor number later.
   */
  #withdraw({ slots, worker }: CarrierThread, slot: number): boolean {
    try {
      return slots.withdraw(slot);
    } catch (error) {
      slots.prove(slot, 0);
      this.#fail(error);
      void worker.terminate();
      throw error;
    }
  }

  #endLoan(slot: number, left: Leftover): void {
    const end = this.#loans.get(slot);
    if (!end) return;
    this.#loans.delete(slot);
    this.#spareSlots.push(slot);
    end(left);
  }

  /**
   * Node delivers all of the thread's messages before its exit event. A thread that did not exit normally may have
   * dropped a chunk, so its sessions are aborted.
   */
  #onExit({ epoll }: CarrierThread, status: number): void {
    this.#thread = null;
    closeSync(epoll);
    const left = status === 0 ? {} : { errno: -constants.errno.ECONNABORTED };
    for (const slot of this.#loans.keys()) this.#endLoan(slot, left);
    if (!this.#isDisabled) this.#log.info({}, "a carrier thread has ended: there is little traffic");
  }

  #fail(error: unknown): void {
    this.#isDisabled = true;
    const why = error instanceof Error ? error.message : String(error);
    this.#log.warn({ why }, "a carrier thread cannot run: the connector continues without it, a little more slowly");
  }
}
