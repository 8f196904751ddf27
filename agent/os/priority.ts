/** Sets the CPU priority of processes, and the order in which the kernel's OOM killer picks them. */
import { writeFileSync } from "node:fs";
import { constants, setPriority } from "node:os";
import { readOrEmpty } from "#shared/io/read-file.ts";
import { readProcessStat } from "./processes.ts";

const { PRIORITY_HIGHEST, PRIORITY_NORMAL } = constants.priority;
/** This nice value ranks above a busy database, but below the kernel's own processes and the guardian. */
const ABOVE_DATABASE = -10;

const OOM_SCORE_FILE = "/proc/self/oom_score_adj";
/** The same value as in the systemd units of Debian's packages. */
const PROTECTED_OOM_SCORE = -900;

/**
 * Gives a process the highest priority. Throws if this account may not, or if the process has exited. If the process
 * leads a Unix session, the session's priority is raised too: with the kernel's autogroup scheduling, a process's
 * priority only counts within its session.
 */
export function setHighestPriority(pid: number): void {
  raise(pid, PRIORITY_HIGHEST);
}

/**
 * Gives a process priority over the database, because leases are renewed and failovers happen just when the host is
 * busiest. It is also used for a server process whose exit clients are waiting for. Returns whether this account was
 * allowed to.
 */
export function raisePriority(pid = process.pid): boolean {
  try {
    raise(pid, ABOVE_DATABASE);
    return true;
  } catch {
    return false;
  }
}

/** Resets a process that was just started to the normal priority, which its children inherit. */
export function resetPriority(pid: number | undefined): void {
  try {
    if (pid !== undefined) setPriority(pid, PRIORITY_NORMAL);
  } catch {
    // The process has exited, or already had the normal priority.
  }
}

/**
 * Calls `start`, so that the process that it starts gets its own OOM score instead of the agent's. A database server
 * (`isProtected`) is protected from the OOM killer, as its own packages do it, and removes that protection from its
 * children itself. Everything else gets the normal score.
 */
export function withOomScore<T>(isProtected: boolean, start: () => T): T {
  const own = Number(readOrEmpty(OOM_SCORE_FILE, "latin1"));
  const score = isProtected ? Math.min(own, PROTECTED_OOM_SCORE) : Math.max(own, 0);
  const isChanged = score !== own && writeOomScore(score);
  try {
    return start();
  } finally {
    if (isChanged) writeOomScore(own);
  }
}

/** Returns false if this account may not set the score. The new process then inherits the agent's. */
function writeOomScore(score: number): boolean {
  try {
    writeFileSync(OOM_SCORE_FILE, `${score}`);
    return true;
  } catch {
    return false;
  }
}

function raise(pid: number, priority: number): void {
  setPriority(pid, priority);
  // If the process is not the session's leader, the session is left alone, because it outlives the process.
  if (readProcessStat(pid)?.session === pid) raiseSession(pid, priority);
}

function raiseSession(leader: number, priority: number): void {
  try {
    writeFileSync(`/proc/${leader}/autogroup`, `${priority}`);
  } catch (error) {
    // A kernel without autogroup scheduling has no such file.
    if ((error as NodeJS.ErrnoException).code !== "ENOENT") throw error;
  }
}
