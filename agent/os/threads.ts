/** The threads of another process: whether they compute or wait, and how one is woken. */
import { readdirSync } from "node:fs";
import { readOrEmpty } from "#shared/io/read-file.ts";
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
  return !changes.some(({ thread, ms }) => ms === 0 && stateIn(readOrEmpty(`${thread}/stat`, "latin1")) === "D");
}

/** glibc handles this signal in every program with threads, and does nothing with it if it comes from another process. */
const SIGSETXID = 33;

/** Makes a thread's `poll` fail with EINTR. Does nothing if the thread is not the process's, or the signal would end that. */
export function interruptThread(pid: number, tid: number): void {
  const caught = /^SigCgt:\s*([0-9a-f]+)$/m.exec(readOrEmpty(`/proc/${pid}/task/${tid}/status`, "latin1"))?.[1] ?? "0";
  // The kernel prefers the thread whose id is named.
  if ((BigInt(`0x${caught}`) >> BigInt(SIGSETXID - 1)) & 1n) process.kill(tid, SIGSETXID);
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
  const [runningNs, queuedNs] = readOrEmpty(`${thread}/schedstat`, "latin1").split(" ");
  return (Number(runningNs) + Number(queuedNs)) / 1e6;
}
