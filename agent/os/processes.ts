/**
 * Finds a server's processes by their working directory, which is the data directory. The parent process is no guide,
 * because the children of a dead PostgreSQL postmaster are adopted by init, and may still acknowledge writes.
 * Spec: PROOF-2
 */
import { readdirSync, readFileSync, readlinkSync, realpathSync, statSync } from "node:fs";
import { basename, dirname } from "node:path";
import { ENGINES } from "#shared/domain/engines.ts";
import { readOrEmpty } from "#shared/io/read-file.ts";
import { mayReach } from "./mounts.ts";

interface ProcessStat {
  /** Z is a zombie, and T is stopped. */
  state: string;
  parent: number;
  session: number;
  /** In hundredths of a second since the boot. */
  startTicks: number;
}

/** Returns null if the process does not exist. Throws if it cannot be read, because that does not prove an exit. */
export function readProcessStat(pid: number): ProcessStat | null {
  try {
    return parseProcessStat(readFileSync(`/proc/${pid}/stat`, "latin1"));
  } catch (error) {
    if (isGone(error)) return null;
    throw error;
  }
}

/** The name in parentheses may itself contain spaces and parentheses. */
export function parseProcessStat(stat: string): ProcessStat {
  const fields = stat.slice(stat.lastIndexOf(")") + 2).split(" ");
  return {
    state: fields[0] ?? "",
    parent: Number(fields[1]),
    session: Number(fields[3]),
    startTicks: Number(fields[19]),
  };
}

export function processState(pid: number): string | null {
  return readProcessStat(pid)?.state ?? null;
}

/**
 * Whether an error from /proc proves that the process does not exist. Any other error only means that it could not be
 * read.
 */
export function isGone(error: unknown): boolean {
  const { code } = error as NodeJS.ErrnoException;
  return code === "ENOENT" || code === "ESRCH" || code === "ENOTDIR";
}

/** Returns the parent's pid, or null if the process does not exist. Throws if it cannot be read. */
export function readParentPid(pid: number): number | null {
  return readProcessStat(pid)?.parent ?? null;
}

/** Returns the command line of a process, or an empty string if it does not exist. Throws if it cannot be read. */
export function readProcessTitle(pid: number): string {
  try {
    return readFileSync(`/proc/${pid}/cmdline`, "latin1").replaceAll("\0", " ").trim();
  } catch (error) {
    if (isGone(error)) return "";
    throw error;
  }
}

/** Sends a signal. It is not an error if the process has already exited. */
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
 * Returns the pids of the server of `dataDirectory`, without zombies and other programs. Throws CannotSeeProcesses
 * rather than miss one.
 */
export function serverProcesses(dataDirectory: string): number[] {
  const directory = identify(dataDirectory);
  return listPids().filter((pid) => pid !== process.pid && isServerProcess(pid, directory));
}

export function listPids(): number[] {
  return readdirSync("/proc").map(Number).filter(Number.isInteger);
}

/**
 * Returns one of the server's pids, for callers that can do without. Null means that there is none, or that it could
 * not be determined.
 */
export function tryFindServerProcess(dataDirectory: string): number | null {
  try {
    return serverProcesses(dataDirectory)[0] ?? null;
  } catch {
    return null;
  }
}

/** Whether `pid` is a live process of the server of `dataDirectory`. */
export function isServerPid(pid: number, dataDirectory: string): boolean {
  return isServerProcess(pid, identify(dataDirectory));
}

const PROGRAMS = Object.values(ENGINES).flatMap(({ programs }) => programs);
const SERVER_PROGRAM = new RegExp(`^(${PROGRAMS.join("|")})\\b`);
/**
 * The variable that carries the server's environment until its process has changed its account. Such a process is
 * recognised by this name in its command line.
 */
export const ENVIRONMENT_CARRIER = "INTERREX_ENVIRONMENT";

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
    if (isGone(error)) return { path: directory, node: null, owner: guessOwner(directory) };
    const { code } = error as NodeJS.ErrnoException;
    throw new CannotSeeProcesses(
      `data directory ${directory} cannot be inspected (${code}), so the server's processes cannot be identified`,
    );
  }
}

/**
 * Guesses the owner of a missing data directory. If this process is not root and its account owns the nearest existing
 * parent, that account is taken for the owner. A server of another account can then be ruled out. Returns null
 * otherwise.
 */
function guessOwner(directory: string): number | null {
  const parent = dirname(directory);
  try {
    const { uid } = statSync(parent);
    return uid !== 0 && uid === process.getuid?.() ? uid : null;
  } catch (error) {
    return isGone(error) && parent !== directory ? guessOwner(parent) : null;
  }
}

/**
 * A process with the server's account and program name cannot be inspected. It may belong to the server, so the agent
 * must not claim that the server has stopped. This happens to an agent that runs as root in a container without
 * CAP_SYS_PTRACE. Such an agent does not even start. Spec: PROOF-2
 */
export class CannotSeeProcesses extends Error {
  /** The process that cannot be inspected, or null if it is the data directory that cannot. */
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
  const isThere = hasWorkingDirectory(pid, directory);
  if (isThere === null) return hasStuckThread(pid, directory);
  return isThere && isAlive(pid) && runsServerProgram(pid);
}

/**
 * Whether a killed server process still has a thread that waits for disk I/O. Such a process looks like a zombie once
 * its main thread has exited.
 */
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
  return hasWorkingDirectory(id, directory) === true && runsServerProgram(pid, id);
}

/** Whether `directory` is the process's working directory. Returns null if the process no longer has one. */
function hasWorkingDirectory(pid: number, directory: DirectoryIdentity): boolean | null {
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
 * Whether a process whose working directory cannot be read may be the server. It decides from what every account can
 * see: the process's owner, program name and mounts. A different mount namespace does not rule the process out:
 * systemd's PrivateTmp creates one, and a container can have the directory as a volume. Spec: PROOF-2
 */
function looksLikeServer(pid: number, { owner, path }: DirectoryIdentity): boolean {
  try {
    if (owner !== null && statSync(`/proc/${pid}`).uid !== owner) return false;
    return isAlive(pid) && hasServerName(pid) && mayReach(pid, path);
  } catch (error) {
    // EINVAL means that the process is exiting, and has released its working directory and its mounts.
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

/**
 * Whether the process runs a server program. The working directory is not enough, because an operator's shell may be in
 * the data directory too. If the program cannot be read, it counts as the server's.
 */
function runsServerProgram(pid: number, thread = pid): boolean {
  try {
    const program = basename(readlinkSync(`/proc/${thread}/exe`));
    return SERVER_PROGRAM.test(program) || isBecomingServer(thread);
  } catch (error) {
    // An exiting process loses its `exe` link before its name. At that point a server still holds its port and its
    // locks.
    return isAlive(thread) && (!isGone(error) || hasServerName(pid));
  }
}

/** Recognizes a process that is still changing its account and environment, before it execs the server's program. */
function isBecomingServer(pid: number): boolean {
  const title = readProcessTitle(pid);
  if (!title.includes(ENVIRONMENT_CARRIER)) return false;
  return title.split(" ").some((word) => word.startsWith("/") && SERVER_PROGRAM.test(basename(word)));
}

/** The service in whose control group a process runs; null without one, as for a login session. */
export function readSystemdUnit(pid: number): string | null {
  return /\/([^/\n]+\.service)(?:\/|$)/m.exec(readOrEmpty(`/proc/${pid}/cgroup`))?.[1] ?? null;
}
