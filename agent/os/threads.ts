/** Inspects the threads of another process to see whether they compute or wait, and wakes one up. */
import { readdirSync } from "node:fs";
import { readOrEmpty } from "#shared/io/read-file.ts";
import { parseProcessStat } from "./processes.ts";
import { pause } from "./wait.ts";

const INTERVAL_MS = 500;
/** A thread is busy if it runs, or waits for a CPU, for at least this much of the interval. */
const BUSY_MS = 50;

/**
 * Samples the process for half a second. Returns true if some thread is busy and none is stuck in uninterruptible
 * sleep, as for disk I/O. Returns false if that is unknown.
 */
export async function isComputing(pid: number): Promise<boolean> {
  const before = listThreads(pid).map((thread) => ({ thread, ms: runnableMs(thread) }));
  await pause(INTERVAL_MS);
  const changes = before.map(({ thread, ms }) => ({ thread, ms: runnableMs(thread) - ms }));
  if (!changes.some(({ ms }) => ms >= BUSY_MS)) return false;
  return !changes.some(
    ({ thread, ms }) => ms === 0 && parseProcessStat(readOrEmpty(`${thread}/stat`, "latin1")).state === "D",
  );
}

/** glibc handles this signal in every multithreaded program, and ignores it if it comes from another process. */
const SIGSETXID = 33;

/**
 * Interrupts a thread's `poll` with a signal, so that it fails with EINTR. Does nothing if the thread does not belong
 * to the process, or if the process has no handler for the signal and would be killed by it.
 */
export function interruptThread(pid: number, tid: number): void {
  const caught = /^SigCgt:\s*([0-9a-f]+)$/m.exec(readOrEmpty(`/proc/${pid}/task/${tid}/status`, "latin1"))?.[1] ?? "0";
  // The kernel prefers to deliver the signal to the thread whose id is given.
  if ((BigInt(`0x${caught}`) >> BigInt(SIGSETXID - 1)) & 1n) process.kill(tid, SIGSETXID);
}

/** Returns the threads' directories under /proc. */
function listThreads(pid: number): string[] {
  try {
    return readdirSync(`/proc/${pid}/task`).map((id) => `/proc/${pid}/task/${id}`);
  } catch {
    return [];
  }
}

/** Returns the time that a thread has spent running or waiting for a CPU, or NaN if it has exited. */
function runnableMs(thread: string): number {
  const [runningNs, queuedNs] = readOrEmpty(`${thread}/schedstat`, "latin1").split(" ");
  return (Number(runningNs) + Number(queuedNs)) / 1e6;
}
