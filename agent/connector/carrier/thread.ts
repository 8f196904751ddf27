/**
 * The carrier's thread: reads a chunk, checks the proof, and writes the chunk. It gives a flow back to the connector as soon as there is
 * anything else to do, and ends when there is little traffic.
 */
import { constants } from "node:os";
import { parentPort, workerData } from "node:worker_threads";
import { LAYOUT, Slots } from "./slots.ts";
import { loadSystemCalls } from "./system-calls.ts";

export interface ThreadData {
  /** The connector's `LAYOUT`. */
  layout: number;
  epoll: number;
  memory: SharedArrayBuffer;
  /** The thread ends when it has idled for `forMs` before `chunks` more have come. */
  quiet: { chunks: number; forMs: number };
}

/** What the connector has to deal with when a flow comes back. */
export interface Leftover {
  /** Bytes that were read and not written: the proof has ended, or the kernel has not taken them. */
  bytes?: Uint8Array;
  /** The system's number of an error in reading, negative. The kernel reports it only once. */
  errno?: number;
}

export type ThreadMessage = { kind: "ready" } | { kind: "given-back"; slot: number; left: Leftover };

/** The end of the process waits for this thread, which cannot be interrupted in a system call. */
const WAKE_EVERY_MS = 100;
const NOTHING: Leftover = {};
const { EAGAIN } = constants.errno;

const { layout, epoll, memory, quiet } = workerData as ThreadData;
if (layout !== LAYOUT) throw new Error("another version of Interrex has been installed: restart the agent");
const system = loadSystemCalls();
const slots = new Slots(memory);
let chunks = 0;

/** Passes one chunk on. Returns null if the flow stays here. Spec: DOOR-2 */
function carry(slot: number): Leftover | null {
  const length = system.receive(slots.sourceOf(slot));
  if (length === -EAGAIN) return null;
  // The connector reads an end once more by itself.
  if (length <= 0) return length === 0 ? NOTHING : { errno: length };
  const isProved = slots.isProved(slot, system.bootNowMs());
  const taken = isProved ? Math.max(0, system.send(slots.destinationOf(slot), length)) : 0;
  return taken === length ? null : { bytes: system.chunk.slice(taken, length) };
}

function onReadable(slot: number): void {
  if (!slots.acquire(slot)) return;
  chunks += 1;
  let left: Leftover | null = NOTHING;
  try {
    left = carry(slot);
    if (left) system.unwatch(epoll, slots.sourceOf(slot));
  } finally {
    if (left) slots.giveBack(slot);
    else slots.release(slot);
  }
  if (left) tell({ kind: "given-back", slot, left });
}

function tell(message: ThreadMessage): void {
  parentPort?.postMessage(message, []);
}

function carryUntilQuiet(): void {
  for (let idledMs = 0; idledMs < quiet.forMs;) {
    if (!system.waitForReadable(epoll, WAKE_EVERY_MS, onReadable)) idledMs += WAKE_EVERY_MS;
    if (chunks >= quiet.chunks) [chunks, idledMs] = [0, 0];
  }
}

tell({ kind: "ready" });
carryUntilQuiet();
