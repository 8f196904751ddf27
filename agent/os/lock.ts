/**
 * One agent and one guardian per state directory, and one agent per data directory. The lock is the kernel's, on
 * something that can only be opened by accounts which may enter the directory: a file in the state directory, or the
 * data directory itself (a file in there would be copied to other servers). It counts in every namespace of the host.
 * The kernel frees it when its process ends, however that happens, so there are no stale locks.
 *
 * Node cannot lock a file, but a child process can inherit one. `flock` locks the file that it inherits, and the file
 * stays locked as long as it is open here. No other child inherits it.
 */
import { once } from "node:events";
import { closeSync, constants, existsSync, ftruncateSync, openSync, readFileSync, writeSync } from "node:fs";
import { join } from "node:path";
import { runSync, startProcess } from "./programs.ts";

type Role = "agent" | "guardian" | "container";

const HELD = 75;
const TIMEOUT_MS = 5_000;
/** If an agent that waits for a lock is killed, its `flock` runs on for this long at most. */
const ROUND_S = 60;
/** The number of the first file that a program inherits. */
const LENT = 3;

const FOR_STATE = constants.O_CREAT | constants.O_NOFOLLOW | constants.O_RDWR;

const REMEDY = "make it accessible to the agent, and to nobody else";
const REMEDIES: Record<string, string> = {
  ENOENT: "name the directory that is there",
  ENOTDIR: "name the directory that is there",
  ENOSPC: "free some space on its disk",
};

/** One list for the process, although each bundle has its own copy of this module. */
const dataLocks = ((globalThis as Record<symbol, number[] | undefined>)[Symbol.for("interrex.dataLocks")] ??= []);

/** It is unknown whether the lock is held; the message says why, and what to do. */
export class LockError extends Error {}

/** Takes the lock of a state directory; false when another process holds it. Held until this process ends. */
export function lockState(directory: string, role: Role): boolean {
  const file = lock(lockFile(directory, role), FOR_STATE);
  if (file !== null) leaveName(file);
  return file !== null;
}

/**
 * Like `lockState`, but waits until the process that holds the lock has ended, however long that takes. `onWait` is
 * called at once with that process. False when `signal` has ended the wait.
 * Spec: ID-7
 */
export async function awaitState(
  directory: string,
  { onWait, signal }: { onWait: (holder: string) => void; signal: AbortSignal },
): Promise<boolean> {
  if (lockState(directory, "agent")) return true;
  onWait(holderOf(directory));
  const file = open(lockFile(directory, "agent"), FOR_STATE);
  const words = ["--exclusive", "--wait", String(ROUND_S), "--conflict-exit-code", String(HELD), String(LENT)];
  while (!signal.aborted) {
    const flock = startProcess({ file: "flock", args: words }, { stdio: ["ignore", "ignore", "ignore", file] });
    const end = (): void => void flock.kill();
    signal.addEventListener("abort", end);
    const [status] = (await once(flock, "exit")) as [number | null];
    signal.removeEventListener("abort", end);
    if (status === 0) {
      leaveName(file);
      return true;
    }
  }
  closeSync(file);
  return false;
}

/** The agent that runs on a state directory, as `process 1234`; null when none does. Keeps no lock. */
export function runningAgent(directory: string): string | null {
  const path = lockFile(directory, "agent");
  if (!existsSync(path)) return null;
  const words = ["--shared", "--nonblock", "--conflict-exit-code", String(HELD), path, "true"];
  const { status } = runSync({ file: "flock", args: words }, { timeoutMs: TIMEOUT_MS });
  return status === HELD ? holderOf(directory) : null;
}

function lockFile(directory: string, role: Role): string {
  return join(directory, `${role}.lock`);
}

function holderOf(directory: string): string {
  return holderOfFile(lockFile(directory, "agent"));
}

/** Locks any file, and returns what frees it; null when another process has the lock. */
export function lockUntilFreed(path: string): (() => void) | null {
  const file = lock(path, FOR_STATE);
  if (file === null) return null;
  leaveName(file);
  return () => closeSync(file);
}

/** The process that holds the lock, as it has written into the file: `process 1234`. */
export function holderOfFile(path: string): string {
  const pid = readFileSync(path, "utf8").trim();
  return /^[0-9]+$/.test(pid) ? `process ${pid}` : "another process";
}

/** Writes this process's id for people to read. If that fails, the lock counts all the same. */
function leaveName(file: number): void {
  try {
    ftruncateSync(file);
    writeSync(file, `${process.pid}\n`, 0);
  } catch {
    // Usually the disk is full.
  }
}

/** Takes the lock of a data directory. It does not cover a directory that is put in its place. Spec: ID-7 */
export function lockData(directory: string): boolean {
  const file = lock(directory, constants.O_DIRECTORY | constants.O_RDONLY);
  if (file !== null) dataLocks.push(file);
  return file !== null;
}

/** Frees all data directories that this process has locked. For one that prepares a directory for an agent. */
export function unlockData(): void {
  for (const file of dataLocks.splice(0)) closeSync(file);
}

/** The locked file, which stays open and so stays locked; null when another process has the lock. */
function lock(path: string, flags: number): number | null {
  const file = open(path, flags);
  const args = ["--exclusive", "--nonblock", "--conflict-exit-code", String(HELD), String(LENT)];
  const { status, error, stderr } = runSync({ file: "flock", args }, { lent: file, timeoutMs: TIMEOUT_MS });
  if (status === 0) return file;
  closeSync(file);
  if (status === HELD) return null;
  if (error) throw new LockError(`flock cannot be run (${error.message}): install util-linux`);
  throw new LockError(`${path} cannot be locked (${stderr.trim()}): move its directory to a local disk`);
}

function open(path: string, flags: number): number {
  try {
    return openSync(path, flags, 0o600);
  } catch (error) {
    const { code } = error as NodeJS.ErrnoException;
    throw new LockError(`${path} cannot be locked (${code}): ${REMEDIES[code ?? ""] ?? REMEDY}`);
  }
}
