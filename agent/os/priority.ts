/** Which processes run first on a busy host, and which the kernel ends first when memory runs out. */
import { readFileSync, writeFileSync } from "node:fs";
import { constants, setPriority } from "node:os";
import { readOrEmpty } from "#shared/io/read-file.ts";

const { PRIORITY_HIGHEST, PRIORITY_NORMAL } = constants.priority;
/** Before a busy database, behind the kernel's own processes and the guardian. */
const AHEAD = -10;

const ORDER = "/proc/self/oom_score_adj";
/** As in the units of Debian's packages. */
const SPARED = -900;

/**
 * Gives a process the highest priority. Throws if the account may not, or if the process has ended. Where the kernel
 * shares the processor out by session, a priority counts only within one: a leader's session is raised too.
 */
export function hurry(pid: number): void {
  raise(pid, PRIORITY_HIGHEST);
}

/**
 * Gives this process priority over the database's: leases are renewed, and failovers made, just when the host is
 * busiest. So also for a process of the server whose end clients wait for. Returns whether the account may do that.
 */
export function raisePriority(pid = process.pid): boolean {
  try {
    raise(pid, AHEAD);
    return true;
  } catch {
    return false;
  }
}

/** Gives a process that this one has just started the normal priority, which its children inherit. */
export function stepBack(pid: number | undefined): void {
  try {
    if (pid !== undefined) setPriority(pid, PRIORITY_NORMAL);
  } catch {
    // The process has ended, or had the normal priority already.
  }
}

/**
 * Starts a process with a place of its own in the order in which the kernel ends processes when memory runs out,
 * whatever place the agent's unit gives the agent. A server is spared, as by its packages, and itself takes that from
 * its children. Everything else gets the ordinary place.
 */
export function withOomScore<T>(isSpared: boolean, start: () => T): T {
  const own = Number(readOrEmpty(ORDER, "latin1"));
  const order = isSpared ? Math.min(own, SPARED) : Math.max(own, 0);
  const isChanged = order !== own && writeOrder(order);
  try {
    return start();
  } finally {
    if (isChanged) writeOrder(own);
  }
}

/** False if the account may not do that: the started process then keeps the agent's place. */
function writeOrder(order: number): boolean {
  try {
    writeFileSync(ORDER, `${order}`);
    return true;
  } catch {
    return false;
  }
}

function raise(pid: number, priority: number): void {
  setPriority(pid, priority);
  // The session of another leader is left as it is, because it continues when this process has ended.
  if (sessionOf(pid) === pid) raiseSession(pid, priority);
}

function sessionOf(pid: number): number {
  const stat = readFileSync(`/proc/${pid}/stat`, "latin1");
  // The name in parentheses may itself hold spaces and parentheses.
  return Number(stat.slice(stat.lastIndexOf(")") + 2).split(" ")[3]);
}

function raiseSession(leader: number, priority: number): void {
  try {
    writeFileSync(`/proc/${leader}/autogroup`, `${priority}`);
  } catch (error) {
    // A kernel that does not share by session has no such file.
    if ((error as NodeJS.ErrnoException).code !== "ENOENT") throw error;
  }
}
