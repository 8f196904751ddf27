/** What Linux says about processes. */
import { readFileSync } from "node:fs";

/** Linux counts processor time in hundredths of a second. */
export const TICKS_PER_SECOND = 100;
/** Where the times outside and inside the kernel stand in `/proc/PID/stat`, counted from the process's state. */
const OWN_TIMES = 11;
const CHILDREN_TIMES = 13;

/** A process and all its descendants, the deepest last. */
export function withDescendants(pid: number): number[] {
  return [pid, ...childrenOf(pid).flatMap(withDescendants)];
}

export function residentKiB(pid: number): number {
  return Number(/VmRSS:\s+(\d+)/.exec(readFileSync(`/proc/${pid}/status`, "utf8"))?.[1] ?? 0);
}

/** The processor time that a process has used so far. */
export function processorSeconds(pid: number): number {
  return secondsAt(pid, OWN_TIMES);
}

/** The same of its children that have ended. */
export function endedChildrenSeconds(pid: number): number {
  return secondsAt(pid, CHILDREN_TIMES);
}

/** The same of those, and of its children that run `program`. */
export function childrenSeconds(pid: number, program: string): number {
  const running = childrenOf(pid).filter((child) => readFileSync(`/proc/${child}/comm`, "latin1").trim() === program);
  return running.reduce((sum, child) => sum + processorSeconds(child), endedChildrenSeconds(pid));
}

function childrenOf(pid: number): number[] {
  return readFileSync(`/proc/${pid}/task/${pid}/children`, "utf8").trim().split(" ").filter(Boolean).map(Number);
}

function secondsAt(pid: number, first: number): number {
  const fields = readFileSync(`/proc/${pid}/stat`, "latin1").split(") ")[1]?.split(" ") ?? [];
  return (Number(fields[first]) + Number(fields[first + 1])) / TICKS_PER_SECOND;
}
