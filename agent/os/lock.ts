/**
 * Ensures one agent and one guardian per state directory, and one agent per data directory, with kernel file locks. For
 * a state directory, a file in it is locked. A data directory is locked itself, because a file in it would be copied to
 * other servers. In both cases only accounts with access to the directory can take the lock. The locks apply in every
 * namespace of the host. The kernel releases a lock however its process ends, so there are no stale locks.
 *
 * Node cannot lock a file, but a child process can inherit a descriptor. The `flock` program locks the descriptor that
 * it inherits, and the lock lasts as long as this process keeps the file open. No other child inherits it.
 */
import { once } from "node:events";
import { closeSync, constants, existsSync, ftruncateSync, openSync, readFileSync, writeSync } from "node:fs";
import { join } from "node:path";
import { runSync, startProcess } from "./programs.ts";

type LockRole = "agent" | "guardian" | "container";

const EXIT_LOCK_HELD = 75;
const TIMEOUT_MS = 5_000;
/** If an agent is killed while it waits for a lock, its `flock` process lives at most this much longer. */
const WAIT_ROUND_S = 60;
/** The descriptor under which `flock` inherits the file. */
const INHERITED_FD = 3;

const LOCK_FILE_FLAGS = constants.O_CREAT | constants.O_NOFOLLOW | constants.O_RDWR;

const REMEDY = "make it accessible to the agent, and to nobody else";
const REMEDIES: Record<string, string> = {
  ENOENT: "name the directory that is there",
  ENOTDIR: "name the directory that is there",
  ENOSPC: "free some space on its disk",
};

/**
 * The descriptors that hold this process's locks on data directories. The list is global because each bundle has its
 * own copy of this module.
 */
const dataLocks = ((globalThis as Record<symbol, number[] | undefined>)[Symbol.for("interrex.dataLocks")] ??= []);

/** It could not be determined whether the lock is held. The message says why, and what to do. */
export class LockError extends Error {}

/** Takes the lock of a state directory until this process exits. Returns false if another process holds it. */
export function lockState(directory: string, role: LockRole): boolean {
  const file = lock(lockFile(directory, role), LOCK_FILE_FLAGS);
  if (file !== null) writePid(file);
  return file !== null;
}

/**
 * Like `lockState`, but waits without a timeout for the holder to exit. If it has to wait, it first calls `onWait` with
 * the holder. Returns false if `signal` ended the wait. Spec: ID-7
 */
export async function waitForStateLock(
  directory: string,
  { onWait, signal }: { onWait: (holder: string) => void; signal: AbortSignal },
): Promise<boolean> {
  if (lockState(directory, "agent")) return true;
  onWait(describeAgentHolder(directory));
  const file = open(lockFile(directory, "agent"), LOCK_FILE_FLAGS);
  const args = [
    "--exclusive",
    "--wait",
    String(WAIT_ROUND_S),
    "--conflict-exit-code",
    String(EXIT_LOCK_HELD),
    String(INHERITED_FD),
  ];
  while (!signal.aborted) {
    const flock = startProcess({ file: "flock", args }, { stdio: ["ignore", "ignore", "ignore", file] });
    const end = (): void => void flock.kill();
    signal.addEventListener("abort", end);
    const [status] = (await once(flock, "exit")) as [number | null];
    signal.removeEventListener("abort", end);
    if (status === 0) {
      writePid(file);
      return true;
    }
  }
  closeSync(file);
  return false;
}

/** Returns the agent that runs on a state directory, as `process 1234`, or null if none does. Keeps no lock. */
export function findRunningAgent(directory: string): string | null {
  const path = lockFile(directory, "agent");
  if (!existsSync(path)) return null;
  const args = ["--shared", "--nonblock", "--conflict-exit-code", String(EXIT_LOCK_HELD), path, "true"];
  const { status } = runSync({ file: "flock", args }, { timeoutMs: TIMEOUT_MS });
  return status === EXIT_LOCK_HELD ? describeAgentHolder(directory) : null;
}

function lockFile(directory: string, role: LockRole): string {
  return join(directory, `${role}.lock`);
}

function describeAgentHolder(directory: string): string {
  return describeLockHolder(lockFile(directory, "agent"));
}

/** Locks any file, and returns a function that releases the lock. Returns null if another process holds it. */
export function lockUntilFreed(path: string): (() => void) | null {
  const file = lock(path, LOCK_FILE_FLAGS);
  if (file === null) return null;
  writePid(file);
  return () => closeSync(file);
}

/** Describes the holder of a lock by the pid that it wrote into the file: `process 1234`. */
export function describeLockHolder(path: string): string {
  const pid = readFileSync(path, "utf8").trim();
  return /^[0-9]+$/.test(pid) ? `process ${pid}` : "another process";
}

/** Writes this process's id into the file, for information only. The lock is valid even if that fails. */
function writePid(file: number): void {
  try {
    ftruncateSync(file);
    writeSync(file, `${process.pid}\n`, 0);
  } catch {
    // Usually the disk is full.
  }
}

/**
 * Takes the lock of a data directory. The lock does not cover another directory that later replaces it. So a clone is
 * locked before it takes that place, and a directory that an operator puts there is locked at the agent's next start.
 * Any account that may read the directory, such as one of its group, can hold this lock. Spec: ID-7
 */
export function lockData(directory: string): boolean {
  const file = lock(directory, constants.O_DIRECTORY | constants.O_RDONLY);
  if (file !== null) dataLocks.push(file);
  return file !== null;
}

/** Releases all data directories that this process has locked. For a process that prepares a directory for an agent. */
export function unlockData(): void {
  for (const file of dataLocks.splice(0)) closeSync(file);
}

/** Returns the descriptor that holds the lock while it stays open, or null if another process holds the lock. */
function lock(path: string, flags: number): number | null {
  const file = open(path, flags);
  const args = ["--exclusive", "--nonblock", "--conflict-exit-code", String(EXIT_LOCK_HELD), String(INHERITED_FD)];
  const { status, error, stderr } = runSync({ file: "flock", args }, { lent: file, timeoutMs: TIMEOUT_MS });
  if (status === 0) return file;
  closeSync(file);
  if (status === EXIT_LOCK_HELD) return null;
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
