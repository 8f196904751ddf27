/**
 * Wraps the operator's `restore_command`, so that the agent can keep a standby from running it.
 *
 * A server looks for each segment in the archive first, even if it has the complete segment locally, and waits for the
 * command without a timeout. So a truncated segment in the archive would make a promotion fail, and a hanging command
 * would block it. PostgreSQL 13 cannot even change the setting without a restart.
 *
 * The agent therefore starts the server with the command inside a wrapper. While the file `interrex.archive-shut`
 * exists in the data directory, the archive is blocked: the wrapper reports at once that the segment is missing. On
 * SIGUSR1 it abandons a running command. Only the server process has this setting; the operator's files keep the
 * original. Spec: FREEZE-2, CHOOSE-8
 */
import { constants, existsSync, rmSync, statSync } from "node:fs";
import { join } from "node:path";
import type { ProblemReport } from "#shared/domain/messages.ts";
import { readOrEmpty } from "#shared/io/read-file.ts";
import { syncDirectory, openFile } from "#shared/io/write-file.ts";
import { chownToDirectoryOwner } from "../../../os/files.ts";
import { Deadline } from "../../../os/deadline.ts";
import { listPids, isAlive, signal, readParentPid } from "../../../os/processes.ts";
import { problemReport } from "../../engine.ts";
import { listRecoveryProcesses } from "../host/recovery-progress.ts";
import { until } from "../../../os/wait.ts";

const BLOCK_FILE = "interrex.archive-shut";
/**
 * An environment variable that marks every process that the wrapper starts. It also appears in the wrapper's command
 * line.
 */
const MARKER_VARIABLE = "INTERREX_RESTORES";
/** The bit for SIGUSR1 in the signal masks of `/proc/PID/status`. */
const SIGUSR1_MASK = 1n << 9n;
const WRAPPER_TIMEOUT_MS = 1_000;
const POLL_EVERY_MS = 1;

/**
 * Wraps `command` for the server of `dataDirectory`. The wrapper sets its trap for SIGUSR1 before it tests for
 * `BLOCK_FILE`. So a wrapper that is too young to catch the signal will still see that file.
 */
export function wrapRestoreCommand(command: string, dataDirectory: string): string {
  const quoted = `'${command.replaceAll("'", `'\\''`)}'`;
  return `trap "exit 1" USR1; test ! -e ${BLOCK_FILE} || exit 1; ${buildMarker(dataDirectory)} sh -c ${quoted} & wait $!`;
}

/** Whether a running server's `restore_command` is this wrapper. */
export function isInterruptible(command: string): boolean {
  return command.startsWith("trap ") && command.includes(`${MARKER_VARIABLE}=`);
}

/**
 * Blocks the archive: from now on the server finds nothing in it, and running commands are killed. This does not fsync
 * the data directory, so the block may not survive a host crash. A freeze adds that fsync.
 */
export async function blockArchive(dataDirectory: string): Promise<void> {
  markArchiveBlocked(dataDirectory);
  const wrappers = findWrapperPids(dataDirectory);
  if (wrappers.length === 0) return;
  const commands = findCommandPids(dataDirectory);
  for (const pid of wrappers) signal(pid, "SIGUSR1");
  const pollOptions = { everyMs: POLL_EVERY_MS, deadline: new Deadline(WRAPPER_TIMEOUT_MS) };
  // The commands are killed only after the wrappers have exited. A wrapper would otherwise report that its command died
  // from a signal, which terminates the server.
  if (await until(pollOptions, () => !wrappers.some(isAlive))) killAll(commands);
}

/** Blocks the archive of a stopped server, which has no running commands. */
export function markArchiveBlocked(dataDirectory: string): void {
  createEmptyFile(join(dataDirectory, BLOCK_FILE), dataDirectory);
}

/**
 * Creates an empty file that belongs to the server's account, because pg_rewind fails on a file that it cannot read. A
 * symbolic link is not followed, because root would then change the owner of the link's target.
 */
export function createEmptyFile(path: string, dataDirectory: string): void {
  using file = openFile(path, constants.O_WRONLY | constants.O_CREAT | constants.O_NOFOLLOW, 0o600);
  chownToDirectoryOwner(file.fd, dataDirectory);
}

export function isArchiveBlocked(dataDirectory: string): boolean {
  return existsSync(join(dataDirectory, BLOCK_FILE));
}

/** Lets the server use its archive again. */
export function unblockArchive(dataDirectory: string): void {
  if (!isArchiveBlocked(dataDirectory)) return;
  rmSync(join(dataDirectory, BLOCK_FILE), { force: true });
  syncDirectory(dataDirectory);
}

/** Kills restore commands that a dead server left running, because they would write into `pg_wal`. */
export function killOrphanedRestoreCommands(dataDirectory: string): void {
  killAll([...findWrapperPids(dataDirectory), ...findCommandPids(dataDirectory)]);
}

function killAll(pids: number[]): void {
  for (const pid of pids) signal(pid, "SIGKILL");
}

/**
 * Finds the wrappers that can already catch SIGUSR1. The match starts at `sh -c`, because the postmaster's arguments
 * contain the same text.
 */
function findWrapperPids(dataDirectory: string): number[] {
  const marker = `${buildMarker(dataDirectory)} sh -c`;
  return listPids().filter((pid) => {
    const commandLine = readProcFile(pid, "cmdline");
    return /^sh\0-c\0(?:--\0)?trap /.test(commandLine) && commandLine.includes(marker) && catchesUsr1(pid);
  });
}

/** Finds all processes that the wrappers started, whatever their working directory. */
function findCommandPids(dataDirectory: string): number[] {
  const marker = buildMarker(dataDirectory);
  return listPids().filter((pid) => readProcFile(pid, "environ").split("\0").includes(marker));
}

function catchesUsr1(pid: number): boolean {
  const caught = /^SigCgt:\s*([0-9a-f]+)$/m.exec(readProcFile(pid, "status"))?.[1];
  return caught !== undefined && (BigInt(`0x${caught}`) & SIGUSR1_MASK) !== 0n;
}

/**
 * Reads `/proc/PID/<name>`. Returns an empty string if the process is gone or unreadable, in which case it does not
 * belong to this server.
 */
function readProcFile(pid: number, name: string): string {
  return readOrEmpty(`/proc/${pid}/${name}`, "latin1");
}

function buildMarker(dataDirectory: string): string {
  const { dev, ino } = statSync(dataDirectory);
  return `${MARKER_VARIABLE}=${dev}-${ino}`;
}

// A hanging `restore_command` must be detected. A standby tries its archive before it starts streaming, and waits for
// the command without a timeout. It then follows no new primary, and logs nothing.

const HANG_THRESHOLD_MS = 5_000;
const CHECK_EVERY_MS = 1_000;

/** Reports a `restore_command` that hangs. Spec: CHOOSE-8 */
export class RestoreWatch {
  readonly #dataDirectory: string;
  /** Null while the server does not need the archive. */
  #nextCheck: Deadline | null = null;
  #command: { pid: number; timeout: Deadline } | null = null;

  constructor(dataDirectory: string) {
    this.#dataDirectory = dataDirectory;
  }

  /** `mayRestore` is true if the server is in recovery, has an archive and is not streaming. Never throws. */
  check(mayRestore: boolean): ProblemReport | null {
    if (!mayRestore) [this.#nextCheck, this.#command] = [null, null];
    // The first check is delayed so that it does not slow down a failover, which may be why streaming has just ended.
    else this.#nextCheck ??= new Deadline(CHECK_EVERY_MS);
    if (this.#nextCheck?.isExpired === true) {
      this.#nextCheck.restart();
      const pid = findRunningCommand(this.#dataDirectory);
      if (pid !== this.#command?.pid)
        this.#command = pid === null ? null : { pid, timeout: new Deadline(HANG_THRESHOLD_MS) };
    }
    if (this.#command?.timeout.isExpired !== true) return null;
    // The message omits the command's text, which may contain a password.
    const detail = `it waits for its WAL archive, and does not stream meanwhile: restore_command (process ${this.#command.pid}) has been running for more than ${HANG_THRESHOLD_MS / 1_000} s.`;
    const remedy =
      "Restore access to the archive: the replica then continues automatically. Give the command a timeout.";
    return { ...problemReport("restore-command-hangs", detail), remedy };
  }
}

/**
 * Returns the pid of the running `restore_command`, which is the startup process's child, or null. It searches the
 * process table, because before PostgreSQL 15 there is no wait event for that command.
 */
function findRunningCommand(dataDirectory: string): number | null {
  try {
    const startup = listRecoveryProcesses(dataDirectory).find(({ title }) => /\bstartup\b/.test(title));
    if (!startup) return null;
    const pids = listPids();
    return pids.find((pid) => readParentPid(pid) === startup.pid) ?? null;
  } catch {
    return null;
  }
}
