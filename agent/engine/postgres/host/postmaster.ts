/** The postmaster of a PostgreSQL server, from its lock file, and the titles of its children. */
import { readFileSync } from "node:fs";
import { join } from "node:path";
import { readOrEmpty } from "#shared/io/read-file.ts";
import { CannotSeeProcesses, isGone, isServerOf, titleOf } from "../../../os/processes.ts";

/**
 * Whether a server process is a postmaster's child with a purpose, which its title names. A postmaster has no title,
 * nor has a process that is about to become one, or a child that has only just started.
 */
export function hasTitle(pid: number): boolean {
  return titleOf(pid).startsWith("postgres: ");
}

/** Whether a process is a living WAL receiver. False also when its title cannot be read. */
export function isReceiver(pid: number): boolean {
  try {
    return /^postgres: (?:.*: )?walreceiver\b/.test(titleOf(pid));
  } catch {
    return false;
  }
}

/** The content of `postmaster.pid`, as far as the server has written it. */
export interface LockFile {
  pid: number;
  /** "starting", "stopping", "ready" or "standby"; empty before the server has written it. */
  status: string;
}

/**
 * Reads `postmaster.pid`; null when it is missing, or the server has not written its pid yet. Throws when it cannot be
 * read, which does not prove that no server lives. Only the server itself may delete the file.
 */
export function readLockFile(dataDirectory: string): LockFile | null {
  try {
    const lines = readFileSync(join(dataDirectory, "postmaster.pid"), "utf8").split("\n");
    const pid = Math.abs(Number(lines[0]));
    return Number.isInteger(pid) && pid > 0 ? { pid, status: (lines[7] ?? "").trim() } : null;
  } catch (error) {
    if (isGone(error)) return null;
    throw error;
  }
}

/** Where a running server listens, by its lock file: line 4 is its port, line 5 the directory of its first socket. */
export function lockFileSocket(dataDirectory: string): { port: number; socketDirectory: string } | null {
  const lines = readOrEmpty(join(dataDirectory, "postmaster.pid")).split("\n");
  const [port, socketDirectory] = [Number(lines[3]), (lines[4] ?? "").trim()];
  return port > 0 && socketDirectory !== "" ? { port, socketDirectory } : null;
}

/**
 * The living postmaster of `dataDirectory`; null when none lives, whatever the lock file says. Throws when this is
 * unclear.
 */
export function livingPostmaster(dataDirectory: string): LockFile | null {
  const lock = readLockFile(dataDirectory);
  if (!lock) return null;
  try {
    return isServerOf(lock.pid, dataDirectory) ? lock : null;
  } catch (error) {
    // The server's own file names it, and it runs the server's program. So it lives, though it cannot be examined.
    if (error instanceof CannotSeeProcesses && error.pid === lock.pid) return lock;
    throw error;
  }
}

/** The same, for callers that can continue without it: null also when this is unclear. */
export function postmasterSeen(dataDirectory: string): LockFile | null {
  try {
    return livingPostmaster(dataDirectory);
  } catch {
    return null;
  }
}
