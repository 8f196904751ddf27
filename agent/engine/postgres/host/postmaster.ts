/** Finds a server's postmaster from its lock file, and identifies its child processes by their titles. */
import { readFileSync } from "node:fs";
import { join } from "node:path";
import { readOrEmpty } from "#shared/io/read-file.ts";
import { CannotSeeProcesses, isGone, isServerPid, readProcessTitle } from "../../../os/processes.ts";

/**
 * Whether a server process has a `postgres: ` title, which marks a child of the postmaster. The postmaster has no such
 * title, nor does a process that is about to become the postmaster, or a child that has only just started.
 */
export function hasTitle(pid: number): boolean {
  return readProcessTitle(pid).startsWith("postgres: ");
}

/** Whether a process is a running WAL receiver. Also false if its title cannot be read. */
export function isReceiver(pid: number): boolean {
  try {
    return /^postgres: (?:.*: )?walreceiver\b/.test(readProcessTitle(pid));
  } catch {
    return false;
  }
}

/** The content of `postmaster.pid`, as far as the server has written it. */
export interface PostmasterLockFile {
  pid: number;
  /** "starting", "stopping", "ready" or "standby"; empty before the server has written it. */
  status: string;
}

/**
 * Reads `postmaster.pid`. Returns null if it is missing, or the server has not written its pid yet. Throws if it is
 * unreadable, because that does not prove that no server is running. Only the server itself may delete the file.
 */
export function readLockFile(dataDirectory: string): PostmasterLockFile | null {
  try {
    const lines = readFileSync(join(dataDirectory, "postmaster.pid"), "utf8").split("\n");
    const pid = Math.abs(Number(lines[0]));
    return Number.isInteger(pid) && pid > 0 ? { pid, status: (lines[7] ?? "").trim() } : null;
  } catch (error) {
    if (isGone(error)) return null;
    throw error;
  }
}

/**
 * Returns where a running server listens, according to its lock file: line 4 is the port, and line 5 the directory of
 * the first socket.
 */
export function readLockFileSocket(dataDirectory: string): { port: number; socketDirectory: string } | null {
  const lines = readOrEmpty(join(dataDirectory, "postmaster.pid")).split("\n");
  const [port, socketDirectory] = [Number(lines[3]), (lines[4] ?? "").trim()];
  return port > 0 && socketDirectory !== "" ? { port, socketDirectory } : null;
}

/**
 * Returns the running postmaster of `dataDirectory`, or null if none is running, even if a stale lock file exists.
 * Throws if that cannot be determined.
 */
export function findRunningPostmaster(dataDirectory: string): PostmasterLockFile | null {
  const lock = readLockFile(dataDirectory);
  if (!lock) return null;
  try {
    return isServerPid(lock.pid, dataDirectory) ? lock : null;
  } catch (error) {
    // The process cannot be inspected, but the lock file names it and it runs the server's executable, so it counts as
    // running.
    if (error instanceof CannotSeeProcesses && error.pid === lock.pid) return lock;
    throw error;
  }
}

/**
 * Like `findRunningPostmaster`, but returns null instead of throwing, for callers that can continue without the
 * postmaster.
 */
export function tryFindPostmaster(dataDirectory: string): PostmasterLockFile | null {
  try {
    return findRunningPostmaster(dataDirectory);
  } catch {
    return null;
  }
}
