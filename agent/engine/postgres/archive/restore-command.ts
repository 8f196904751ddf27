/**
 * The operator's `restore_command`, and how a standby is kept from running it.
 *
 * A server looks for each segment in the archive first, even if it is whole on its own disk, and waits for the command
 * without a limit. So half a segment in the archive would make a promotion fail, and a command that hangs would block
 * it. PostgreSQL 13 cannot even change the setting while it runs.
 *
 * Therefore the agent starts a server with the command in a wrapper. While the file `interrex.archive-shut` is in the
 * data directory, the wrapper reports at once that the segment is missing. On SIGUSR1 it gives up a command under way.
 * Only the process has this setting: the operator's files keep theirs.
 */
import { closeSync, constants, existsSync, openSync, readdirSync, rmSync, statSync } from "node:fs";
import { join } from "node:path";
import type { ProblemReport } from "#shared/domain/messages.ts";
import { readOrEmpty } from "#shared/io/read-file.ts";
import { syncDirectory } from "#shared/io/write-file.ts";
import { handToOwner } from "../../../os/files.ts";
import { Deadline } from "../../../os/deadline.ts";
import { isAlive, signal, parentOf } from "../../../os/processes.ts";
import { problemReport } from "../../engine.ts";
import { recoveringProcesses } from "../host/recovery-progress.ts";
import { until } from "../../../os/wait.ts";

const SHUT = "interrex.archive-shut";
/** In the environment of everything that the wrapper starts, and in the wrapper's own text. */
const MARK = "INTERREX_RESTORES";
/** SIGUSR1 in the signal masks of `/proc/PID/status`. */
const USR1 = 1n << 9n;
const WRAPPER_TIMEOUT_MS = 1_000;
const POLL_EVERY_MS = 1;

/**
 * The wrapper around `command`, for the server of `dataDirectory`. It sets the trap first: a wrapper without one has
 * yet to look for the file.
 */
export function interruptible(command: string, dataDirectory: string): string {
  const quoted = `'${command.replaceAll("'", `'\\''`)}'`;
  return `trap "exit 1" USR1; test ! -e ${SHUT} || exit 1; ${markOf(dataDirectory)} sh -c ${quoted} & wait $!`;
}

/** Whether a running server's `restore_command` is this wrapper. */
export function isInterruptible(command: string): boolean {
  return command.startsWith("trap ") && command.includes(`${MARK}=`);
}

/**
 * From now on the server finds nothing in its archive, and commands under way are ended. A freeze syncs the directory.
 */
export async function shutArchive(dataDirectory: string): Promise<void> {
  markShut(dataDirectory);
  const wrappers = wrappersFor(dataDirectory);
  if (wrappers.length === 0) return;
  const commands = commandsFor(dataDirectory);
  for (const pid of wrappers) signal(pid, "SIGUSR1");
  const patience = { everyMs: POLL_EVERY_MS, deadline: new Deadline(WRAPPER_TIMEOUT_MS) };
  // Only after the wrappers: they would report that a signal ended their command, and that ends the server.
  if (await until(patience, () => !wrappers.some(isAlive))) endAll(commands);
}

/** The same for a server that is down, where no command is under way. */
export function markShut(dataDirectory: string): void {
  createEmpty(join(dataDirectory, SHUT), dataDirectory);
}

/** The file belongs to the server's account, because pg_rewind stops at one that it cannot read. So root must not follow a link there. */
export function createEmpty(path: string, dataDirectory: string): void {
  const file = openSync(path, constants.O_WRONLY | constants.O_CREAT | constants.O_NOFOLLOW, 0o600);
  try {
    handToOwner(file, dataDirectory);
  } finally {
    closeSync(file);
  }
}

export function isArchiveShut(dataDirectory: string): boolean {
  return existsSync(join(dataDirectory, SHUT));
}

/** Lets the server use its archive again. */
export function openArchive(dataDirectory: string): void {
  if (!isArchiveShut(dataDirectory)) return;
  rmSync(join(dataDirectory, SHUT), { force: true });
  syncDirectory(dataDirectory);
}

/** Kills commands that a dead server has left running: they would write into the directory of the log. */
export function endLeftRestoring(dataDirectory: string): void {
  endAll([...wrappersFor(dataDirectory), ...commandsFor(dataDirectory)]);
}

function endAll(pids: number[]): void {
  for (const pid of pids) signal(pid, "SIGKILL");
}

/** The wrappers that can take SIGUSR1. The server's own process has the text among its arguments, too. */
function wrappersFor(dataDirectory: string): number[] {
  const mark = `${markOf(dataDirectory)} sh -c`;
  return processes().filter((pid) => {
    const words = fileOf(pid, "cmdline");
    return /^sh\0-c\0(?:--\0)?trap /.test(words) && words.includes(mark) && catchesUsr1(pid);
  });
}

/** Everything that the wrappers have started, in whatever directory it works. */
function commandsFor(dataDirectory: string): number[] {
  const mark = markOf(dataDirectory);
  return processes().filter((pid) => fileOf(pid, "environ").split("\0").includes(mark));
}

function processes(): number[] {
  return readdirSync("/proc").map(Number).filter(Number.isInteger);
}

function catchesUsr1(pid: number): boolean {
  const caught = /^SigCgt:\s*([0-9a-f]+)$/m.exec(fileOf(pid, "status"))?.[1];
  return caught !== undefined && (BigInt(`0x${caught}`) & USR1) !== 0n;
}

/** Empty for a process that is gone or may not be read: it does not belong to this server. */
function fileOf(pid: number, name: string): string {
  return readOrEmpty(`/proc/${pid}/${name}`, "latin1");
}

function markOf(dataDirectory: string): string {
  const { dev, ino } = statSync(dataDirectory);
  return `${MARK}=${dev}-${ino}`;
}

// Finds a `restore_command` that hangs. A standby asks its archive before it starts a stream, and waits for the command
// without a limit. So it follows no new primary, and its log says nothing.

const HANGS_MS = 5_000;
const CHECK_EVERY_MS = 1_000;

/** Spec: CHOOSE-8 */
export class RestoreWatch {
  readonly #dataDirectory: string;
  /** Null while the server needs no archive. */
  #nextCheck: Deadline | null = null;
  #command: { pid: number; timeout: Deadline } | null = null;

  constructor(dataDirectory: string) {
    this.#dataDirectory = dataDirectory;
  }

  /** `mayRestore`: whether the server is in recovery, has an archive and does not stream. Never throws. */
  after(mayRestore: boolean): ProblemReport | null {
    if (!mayRestore) [this.#nextCheck, this.#command] = [null, null];
    // Not at once: a stream that has just ended may be a failover, for which clients wait.
    else this.#nextCheck ??= new Deadline(CHECK_EVERY_MS);
    if (this.#nextCheck?.isOver === true) {
      this.#nextCheck.beginAgain();
      const pid = runningCommand(this.#dataDirectory);
      if (pid !== this.#command?.pid) this.#command = pid === null ? null : { pid, timeout: new Deadline(HANGS_MS) };
    }
    if (this.#command?.timeout.isOver !== true) return null;
    // The command's text may hold a password.
    const detail = `it waits for its WAL archive, and does not stream meanwhile: restore_command (process ${this.#command.pid}) has been running for more than ${HANGS_MS / 1_000} s.`;
    const remedy =
      "Restore access to the archive: the replica then continues automatically. Give the command a timeout.";
    return { ...problemReport("restore-command-hangs", detail), remedy };
  }
}

/** The child of the startup process. Servers before version 15 have no wait event for it. */
function runningCommand(dataDirectory: string): number | null {
  try {
    const startup = recoveringProcesses(dataDirectory).find(({ title }) => /\bstartup\b/.test(title));
    if (!startup) return null;
    const pids = readdirSync("/proc").map(Number).filter(Number.isInteger);
    return pids.find((pid) => parentOf(pid) === startup.pid) ?? null;
  } catch {
    return null;
  }
}
