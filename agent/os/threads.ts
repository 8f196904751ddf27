/** Whether a process computes or waits, by the scheduler's statistics of its threads. */
import { readdirSync, readFileSync } from "node:fs";
import { stateIn } from "./processes.ts";
import { pause } from "./wait.ts";

const INTERVAL_MS = 500;
/** A busy thread runs, or waits for a processor, for at least so much of the interval. */
const BUSY_MS = 50;

/** Whether one thread is busy for the next moment, while none stays in uninterruptible sleep, as for a disk. False if unknown. */
export async function isComputing(pid: number): Promise<boolean> {
  const before = threadsOf(pid).map((thread) => ({ thread, ms: runnableMs(thread) }));
  await pause(INTERVAL_MS);
  const changes = before.map(({ thread, ms }) => ({ thread, ms: runnableMs(thread) - ms }));
  if (!changes.some(({ ms }) => ms >= BUSY_MS)) return false;
  return !changes.some(({ thread, ms }) => ms === 0 && stateIn(read(`${thread}/stat`)) === "D");
}

/** Their directories. */
function threadsOf(pid: number): string[] {
  try {
    return readdirSync(`/proc/${pid}/task`).map((id) => `/proc/${pid}/task/${id}`);
  } catch {
    return [];
  }
}

/** NaN if the thread has ended. */
function runnableMs(thread: string): number {
  const [runningNs, queuedNs] = read(`${thread}/schedstat`).split(" ");
  return (Number(runningNs) + Number(queuedNs)) / 1e6;
}

function read(path: string): string {
  try {
    return readFileSync(path, "latin1");
  } catch {
    return "";
  }
}
