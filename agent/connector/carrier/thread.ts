/**
 * The carrier thread: it reads a chunk, checks that the forwarding deadline has not passed, and writes the chunk. It
 * returns a flow (one direction of a session) to the connector as soon as anything else needs doing, and exits when
 * there is little traffic.
 */
import { constants } from "node:os";
import { parentPort, workerData } from "node:worker_threads";
import { areHarmlessCommands, mayWarnOfCancel } from "../cancel-signs.ts";
import { LAYOUT_VERSION, Slots } from "./slots.ts";
import { loadSystemCalls } from "./system-calls.ts";

export interface ThreadData {
  /** The connector's `LAYOUT_VERSION`. */
  layout: number;
  epoll: number;
  memory: SharedArrayBuffer;
  /** The thread exits if its idle time adds up to `forMs` before it has forwarded another `chunks` chunks. */
  quiet: { chunks: number; forMs: number };
}

/** What the connector must still handle when a flow is returned. */
export interface Leftover {
  /**
   * Bytes that were read but not written: the forwarding deadline had passed, they may concern a cancel, or the kernel
   * did not accept them.
   */
  bytes?: Uint8Array;
  /** The bytes are a whole chunk that is not the flow's cargo. */
  needsEdit?: boolean;
  /** The negated errno of a failed read. It is passed on because the kernel reports it only once. */
  errno?: number;
}

export type ThreadMessage = { kind: "ready" } | { kind: "given-back"; slot: number; left: Leftover };

/**
 * Process exit waits for this thread, which cannot be interrupted inside a system call, so it must wake up regularly.
 */
const WAKE_EVERY_MS = 100;
const NO_LEFTOVER: Leftover = {};
const { EAGAIN } = constants.errno;

const { layout, epoll, memory, quiet } = workerData as ThreadData;
if (layout !== LAYOUT_VERSION) throw new Error("another version of Interrex has been installed: restart the agent");
const system = loadSystemCalls();
const slots = new Slots(memory);
const received = Buffer.from(system.chunk.buffer);
let chunks = 0;

/**
 * Forwards one chunk. Returns null if the thread goes on forwarding this flow. Any other result means that the flow
 * returns to the connector. Spec: DOOR-2
 */
function carry(slot: number): Leftover | null {
  const length = system.receive(slots.getSource(slot));
  if (length === -EAGAIN) return null;
  // EOF need not be passed on, because the connector's next read sees it again.
  if (length <= 0) return length === 0 ? NO_LEFTOVER : { errno: length };
  if (slots.getCargo(slot) === "commands" && !areHarmlessCommands(received, length))
    return { bytes: system.chunk.slice(0, length), needsEdit: true };
  const mayPass = !mayWarnOfCancel(received, length) && slots.isProved(slot, system.bootNowMs());
  const written = mayPass ? Math.max(0, system.send(slots.getDestination(slot), length)) : 0;
  return written === length ? null : { bytes: system.chunk.slice(written, length) };
}

function onReadable(slot: number): void {
  if (!slots.acquire(slot)) return;
  chunks += 1;
  let left: Leftover | null = NO_LEFTOVER;
  try {
    left = carry(slot);
    if (left) system.unwatch(epoll, slots.getSource(slot));
  } finally {
    if (left) slots.giveBack(slot);
    else slots.release(slot);
  }
  if (left) notifyConnector({ kind: "given-back", slot, left });
}

function notifyConnector(message: ThreadMessage): void {
  parentPort?.postMessage(message, []);
}

function carryUntilQuiet(): void {
  for (let idledMs = 0; idledMs < quiet.forMs;) {
    if (!system.waitForReadable(epoll, WAKE_EVERY_MS, onReadable)) idledMs += WAKE_EVERY_MS;
    if (chunks >= quiet.chunks) [chunks, idledMs] = [0, 0];
  }
}

notifyConnector({ kind: "ready" });
carryUntilQuiet();
