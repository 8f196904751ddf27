/**
 * Finds the processes of a server by what they cannot hide: their working directory is the data directory. Parentage is
 * no guide, because the children of a dead PostgreSQL postmaster belong to init and may still acknowledge writes.
 */
import { readdirSync, readFileSync, readlinkSync, realpathSync, statSync } from "node:fs";
import { basename, dirname } from "node:path";
import { ENGINES } from "#shared/domain/engines.ts";
import { readOrEmpty } from "#shared/io/read-file.ts";
import { mayReach } from "./mounts.ts";

/** One letter of `/proc/PID/stat`: Z is dead and not reaped, T is stopped. */
export type ProcessState = string;

/** The state of a process; null when there is none. Throws when it cannot be read, which does not prove its end. */
export function processState(pid: number): ProcessState | null {
  try {
    return stateIn(readFileSync(`/proc/${pid}/stat`, "latin1"));
  } catch (error) {
    if (isGone(error)) return null;
    throw error;
  }
}

/** The name in parentheses may itself hold spaces and parentheses. */
export function stateIn(stat: string): ProcessState {
  return stat.charAt(stat.lastIndexOf(")") + 2);
}

/** Whether an error from /proc proves that the process does not exist. Any other only says that it may not be read. */
export function isGone(error: unknown): boolean {
  const { code } = error as NodeJS.ErrnoException;
  return code === "ENOENT" || code === "ESRCH" || code === "ENOTDIR";
}

/** The parent of a process; null when there is no such process. Throws when it cannot be read. */
export function parentOf(pid: number): number | null {
  try {
    const stat = readFileSync(`/proc/${pid}/stat`, "latin1");
    return Number(stat.slice(stat.lastIndexOf(")") + 2).split(" ")[1]);
  } catch (error) {
    if (isGone(error)) return null;
    throw error;
  }
}

/** The title of a process; empty when there is no such process. Throws when it cannot be read. */
export function titleOf(pid: number): string {
  try {
    return readFileSync(`/proc/${pid}/cmdline`, "latin1").replaceAll("\0", " ").trim();
  } catch (error) {
    if (isGone(error)) return "";
    throw error;
  }
}

/** Signals a process. It is no error if the process has already ended. */
export function signal(pid: number, name: NodeJS.Signals): void {
  try {
    process.kill(pid, name);
  } catch (error) {
    if ((error as NodeJS.ErrnoException).code !== "ESRCH") throw error;
  }
}

/** Whether a process runs, or is stopped and could run again. A zombie is not alive. */
export function isAlive(pid: number): boolean {
  const state = processState(pid);
  return state !== null && state !== "Z" && state !== "X";
}

/**
 * The pids of the server of `dataDirectory`, without zombies and other programs. Throws CannotSeeProcesses rather than
 * leave one out.
 */
export function serverProcesses(dataDirectory: string): number[] {
  const directory = identify(dataDirectory);
  return readdirSync("/proc")
    .map(Number)
    .filter((pid) => Number.isInteger(pid) && pid !== process.pid && isServerProcess(pid, directory));
}

/** A process of the server, for callers that can continue without one: null also when this is unclear. */
export function processSeen(dataDirectory: string): number | null {
  try {
    return serverProcesses(dataDirectory)[0] ?? null;
  } catch {
    return null;
  }
}

/** Whether `pid` is a living process of the server of `dataDirectory`. */
export function isServerOf(pid: number, dataDirectory: string): boolean {
  return isServerProcess(pid, identify(dataDirectory));
}

const PROGRAMS = Object.values(ENGINES).flatMap(({ programs }) => programs);
const SERVER_PROGRAM = new RegExp(`^(${PROGRAMS.join("|")})\\b`);
/**
 * Carries the server's environment until its process has changed its account. Such a process is recognised by this
 * name.
 */
export const ENVIRONMENT = "INTERREX_ENVIRONMENT";

interface DirectoryIdentity {
  /** The uid of the directory's owner; null when that is not known. */
  owner: number | null;
  path: string;
  /** `device:inode`, which a rename or a bind mount does not change; null when the directory is gone. */
  node: string | null;
}

function identify(directory: string): DirectoryIdentity {
  try {
    const { dev, ino, uid } = statSync(directory);
    return { path: realpathSync(directory), node: `${dev}:${ino}`, owner: uid };
  } catch (error) {
    if (isGone(error)) return { path: directory, node: null, owner: ownerOfMissing(directory) };
    const { code } = error as NodeJS.ErrnoException;
    throw new CannotSeeProcesses(
      `data directory ${directory} cannot be inspected (${code}), so the server's processes cannot be identified`,
    );
  }
}

/** Without root, a data directory below one of this account was this account's: another account's server is not its server. */
function ownerOfMissing(directory: string): number | null {
  const parent = dirname(directory);
  try {
    const { uid } = statSync(parent);
    return uid !== 0 && uid === process.getuid?.() ? uid : null;
  } catch (error) {
    return isGone(error) && parent !== directory ? ownerOfMissing(parent) : null;
  }
}

/**
 * A process of the server's account and program cannot be examined. It may belong to the server, so the agent must not
 * claim that the server has ended. (This happens to an agent that runs as root in a container without CAP_SYS_PTRACE.)
 */
export class CannotSeeProcesses extends Error {
  /** The process that cannot be examined; null when it is the data directory. */
  readonly pid: number | null;

  constructor(message: string, pid: number | null = null) {
    super(message);
    this.pid = pid;
  }
}

function cannotSee(pid: number): CannotSeeProcesses {
  const remedy = "run the agent as the server's account, or give it CAP_SYS_PTRACE";
  return new CannotSeeProcesses(`process ${pid} may belong to this server, and cannot be inspected: ${remedy}`, pid);
}

function isServerProcess(pid: number, directory: DirectoryIdentity): boolean {
  const isThere = worksIn(pid, directory);
  if (isThere === null) return hasStuckThread(pid, directory);
  return isThere && isAlive(pid) && runsServerProgram(pid);
}

/** A killed process looks like a zombie when its first thread has ended, while others may still wait for their disk. */
function hasStuckThread(pid: number, directory: DirectoryIdentity): boolean {
  try {
    const threads = readdirSync(`/proc/${pid}/task`).map(Number);
    return threads.some((id) => id !== pid && processState(id) === "D" && isServerThread(pid, id, directory));
  } catch (error) {
    if (isGone(error)) return false;
    throw error;
  }
}

function isServerThread(pid: number, id: number, directory: DirectoryIdentity): boolean {
  return worksIn(id, directory) === true && runsServerProgram(pid, id);
}

/** Null for a process that has no working directory any more. */
function worksIn(pid: number, directory: DirectoryIdentity): boolean | null {
  const link = `/proc/${pid}/cwd`;
  try {
    if (directory.node !== null) {
      // Avoids an exception for each process that has ended.
      const stat = statSync(link, { throwIfNoEntry: false });
      return stat === undefined ? null : `${stat.dev}:${stat.ino}` === directory.node;
    }
    return readlinkSync(link) === `${directory.path} (deleted)`;
  } catch (error) {
    if (!isGone(error) && looksLikeServer(pid, directory)) throw cannotSee(pid);
    return false;
  }
}

/**
 * Judges by what every account may see: the owner of the process, the name of its program, and its mounts. Another
 * namespace alone proves nothing: systemd's PrivateTmp makes one, and a container can have the directory as a volume.
 */
function looksLikeServer(pid: number, { owner, path }: DirectoryIdentity): boolean {
  try {
    if (owner !== null && statSync(`/proc/${pid}`).uid !== owner) return false;
    return isAlive(pid) && hasServerName(pid) && mayReach(pid, path);
  } catch (error) {
    // EINVAL: it is exiting, and has given up its working directory and its mounts.
    return !isGone(error) && (error as NodeJS.ErrnoException).code !== "EINVAL";
  }
}

function hasServerName(pid: number): boolean {
  try {
    return SERVER_PROGRAM.test(readFileSync(`/proc/${pid}/comm`, "latin1"));
  } catch (error) {
    return !isGone(error);
  }
}

/** An operator's shell may work in the data directory, too. A program that cannot be read counts as the server's. */
function runsServerProgram(pid: number, thread = pid): boolean {
  try {
    const program = basename(readlinkSync(`/proc/${thread}/exe`));
    return SERVER_PROGRAM.test(program) || isBecomingServer(thread);
  } catch (error) {
    // An exiting process loses its program before its name. A server still holds its port and its locks then.
    return isAlive(thread) && (!isGone(error) || hasServerName(pid));
  }
}

/** A process changes its account and environment before it becomes the server's program. */
function isBecomingServer(pid: number): boolean {
  const title = titleOf(pid);
  if (!title.includes(ENVIRONMENT)) return false;
  return title.split(" ").some((word) => word.startsWith("/") && SERVER_PROGRAM.test(basename(word)));
}

/** The service in whose control group a process runs; null without one, as for a login session. */
export function unitOf(pid: number): string | null {
  return /\/([^/\n]+\.service)(?:\/|$)/m.exec(readOrEmpty(`/proc/${pid}/cgroup`))?.[1] ?? null;
}
