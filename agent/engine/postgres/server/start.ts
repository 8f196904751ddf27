/** Starts the server, read-only, as a process that outlives the agent. */
import { closeSync, existsSync, openSync, readSync, fstatSync } from "node:fs";
import { join, resolve } from "node:path";
import type { TaskContext } from "../../driver.ts";
import type { EngineOutcome } from "../../engine.ts";
import { buildServerCommand, readConfiguredValue } from "../host/programs.ts";
import { ArchiveAtStart } from "../archive/at-start.ts";
import { isRestoreCommandHidden, writeConfiguration, ensureStandbySignal } from "../files/configuration.ts";
import type { ServerConnection } from "../connection/connection.ts";
import { Deadline } from "../../../os/deadline.ts";
import { repairForksWhileStopped } from "../wal/timeline-fork.ts";
import { deleteReservedTimelines } from "../wal/history.ts";
import { operatorArguments, FIRST_OWN_SETTING, operatorSetting } from "../files/operator-arguments.ts";
import type { PostgresOptions } from "../options.ts";
import { findRunningPostmaster, readLockFile } from "../host/postmaster.ts";
import { processState, serverProcesses, signal } from "../../../os/processes.ts";
import { RecoveryProgress } from "../host/recovery-progress.ts";
import { markArchiveBlocked, wrapRestoreCommand } from "../archive/restore-command.ts";
import { listeningArguments, makeRunDirectories } from "./socket-directories.ts";
import { listPossibleWriters } from "./stopping.ts";
import { SnapshotWait } from "./awaits-snapshot.ts";
import { INTERRUPTED_LABEL, renameInterruptedLabel } from "./backup-label.ts";
import { assertStartable } from "./start-refusal.ts";
import { readControlFile, readRequiredSettings } from "../files/control-file.ts";
import { until } from "../../../os/wait.ts";
import { startProcess, type ChildProcess } from "../../../os/programs.ts";

const POLL_EVERY_MS = 5;
const RETRY_EVERY_MS = 100;
/** How long a start waits for the previous server's archiver to finish its last copy. Spec: FENCE-1 */
const ARCHIVER_TIMEOUT_MS = 10_000;
const LOG_TAIL_BYTES = 2_000;

export interface StartContext extends TaskContext {
  options: PostgresOptions;
  /** A connection to the server, used once it is ready. */
  connection: ServerConnection;
  /** Called when the server's process exits, whenever that happens. */
  onExit: () => void;
  /** Extra settings in the form `NAME=VALUE`, for this start only. */
  settings?: string[];
  /** If true, the archive is not blocked during startup. */
  keepsArchiveOpen?: boolean;
}

const CANCELLED: EngineOutcome = { ok: false, code: "called-off", detail: "the server is being fenced" };

/**
 * Succeeds when the server reports that it is ready, or is waiting for a snapshot (see `awaits-snapshot.ts`). The
 * caller must check whether it is in recovery. Throws the Refusal `start-refused` before it changes any file. Crash
 * recovery is waited for as long as it makes progress. Spec: OPEN-7, OPEN-4
 */
export async function startServer(context: StartContext): Promise<EngineOutcome> {
  const { options, deadline } = context;
  const postmaster = findRunningPostmaster(options.dataDirectory);
  if (postmaster && postmaster.status !== "stopping")
    return waitUntilReady(context, {
      hasEnded: () => findRunningPostmaster(options.dataDirectory) === null,
      look: () => {},
    });
  let refusal: EngineOutcome = { ok: false, code: "predecessor-lives", detail: "no start was tried in time" };
  let raised: string[] = [];
  const archiver = new Deadline(ARCHIVER_TIMEOUT_MS);
  return until<EngineOutcome>({ everyMs: () => Math.min(RETRY_EVERY_MS, deadline.remainingMs) }, async () => {
    if (deadline.isExpired) return refusal;
    if (context.signal.aborted) return CANCELLED;
    if (archiver.isExpired) killLeftoverArchiver(options.dataDirectory);
    const predecessor = findPredecessor(options.dataDirectory);
    if (predecessor === null) {
      const attempt = await startOnce(context, raised);
      if (attempt.outcome.ok) return attempt.outcome;
      refusal = attempt.outcome;
      const previouslyRaised = raised;
      raised = await raisedSettings(options, deadline);
      if (!attempt.retry && raised.join() === previouslyRaised.join()) return refusal;
    } else {
      refusal = {
        ok: false,
        code: "predecessor-lives",
        detail: `${predecessor} of the previous server is not gone yet`,
      };
    }
    return null;
  });
}

/**
 * Kills the previous server's archiver. Its command still completes the copy, but the segment is not marked as
 * archived.
 */
function killLeftoverArchiver(dataDirectory: string): void {
  const writers = listPossibleWriters(dataDirectory);
  for (const pid of serverProcesses(dataDirectory)) if (!writers.includes(pid)) signal(pid, "SIGKILL");
}

/**
 * Describes what would make the server refuse to start, or returns null: a process of the previous server, or its
 * postmaster as a zombie, which PostgreSQL considers alive. Both go away by themselves. The agent never touches the
 * lock file.
 */
function findPredecessor(dataDirectory: string): string | null {
  const [left] = serverProcesses(dataDirectory);
  if (left !== undefined) return `process ${left}`;
  const lock = readLockFile(dataDirectory);
  return lock && processState(lock.pid) === "Z" ? `the unreaped postmaster ${lock.pid}` : null;
}

async function startOnce(context: StartContext, raised: string[]): Promise<{ outcome: EngineOutcome; retry: boolean }> {
  const { options, deadline } = context;
  const log = openSync(options.logFile, "a+", 0o600);
  const archive = new ArchiveAtStart(options.dataDirectory);
  try {
    prepare(options);
    const own = (context.settings ?? []).flatMap((setting) => ["-c", setting]);
    const settings = [...startArguments(options), ...raised, ...own, ...listeningArguments(options)];
    if (context.keepsArchiveOpen !== true) archive.block(settings);
    if (context.signal.aborted) return { outcome: CANCELLED, retry: false };
    const beforeBytes = fstatSync(log).size;
    const child = spawnServer(options, settings, log);
    let hasEnded = false;
    let spawnError: Error | null = null;
    const ended = () => {
      hasEnded = true;
      context.onExit();
    };
    child.once("exit", ended);
    child.once("error", (error) => {
      spawnError = error;
      ended();
    });
    const outcome = await waitUntilReady(context, { hasEnded: () => hasEnded, look: () => archive.checkProgress() });
    if (outcome.ok) await archive.unblockAfterLocalReplay(context.connection, deadline);
    if (outcome.ok || !hasEnded) return { outcome, retry: false };
    // The previous server's lock file or shared memory prevents a start only until that server is gone.
    const retry = findPredecessor(options.dataDirectory) !== null || isLockHolderAlive(options.dataDirectory);
    const detail = spawnError === null ? readLastErrors(log, beforeBytes, options.dataDirectory) : String(spawnError);
    return { outcome: { ok: false, code: "exited", detail }, retry };
  } finally {
    archive.unblock();
    closeSync(log);
  }
}

/** Runs a step that helps a start but that a streaming server can do without, so a failure is only logged. */
function tryTo({ log }: PostgresOptions, failureMessage: string, act: () => void): void {
  try {
    act();
  } catch (error) {
    log.warn({ error: String(error) }, failureMessage);
  }
}

/** Prepares the data directory, so that the server starts as a standby. Spec: OPEN-4 */
function prepare(options: PostgresOptions): void {
  const { dataDirectory } = options;
  assertStartable(options);
  if (renameInterruptedLabel(options))
    options.log.warn({ to: INTERRUPTED_LABEL }, "the label of an interrupted backup is put aside");
  tryTo(options, "a directory that the server needs in /run cannot be made", () => makeRunDirectories(options));
  if (isRestoreCommandHidden(dataDirectory)) markArchiveBlocked(dataDirectory);
  writeConfiguration(dataDirectory, { kind: "unchanged" });
  // This may hide the newest timeline's history file. The empty history files that reserved the numbers below it would
  // then be the highest, so they are deleted afterward.
  tryTo(options, "forks cannot be fixed", () => repairForksWhileStopped(dataDirectory));
  deleteReservedTimelines(dataDirectory);
  ensureStandbySignal(dataDirectory);
}

/**
 * Spawns the server in its own process session, so that whatever kills the agent does not kill the database. Its
 * working directory is the data directory, by which a fence finds it at once. The agent's settings come last, so that
 * they take precedence. Fences do not use control groups. Spec: FENCE-5
 */
function spawnServer(options: PostgresOptions, settings: string[], log: number): ChildProcess {
  const { dataDirectory, binDirectory, port } = options;
  const location = ["-D", dataDirectory, "-p", String(port), ...operatorArguments(options)];
  const command = buildServerCommand(options, join(binDirectory, "postgres"), [...location, ...settings]);
  const child = startProcess(command, { cwd: dataDirectory, stdio: ["ignore", log, log], rank: "server" });
  child.unref();
  return child;
}

/**
 * Polls the server's lock file, which shows when it accepts connections. Connection attempts would fill the server log.
 */
async function waitUntilReady(
  { options: { dataDirectory, log }, deadline }: StartContext,
  { hasEnded, look }: { hasEnded: () => boolean; look: () => void },
): Promise<EngineOutcome> {
  const progress = new RecoveryProgress(dataDirectory);
  const snapshot = new SnapshotWait(dataDirectory);
  const asLongAs = () => !deadline.isExpired;
  const outcome =
    asLongAs() &&
    (await until<EngineOutcome>({ everyMs: POLL_EVERY_MS, asLongAs }, () => {
      look();
      const postmaster = findRunningPostmaster(dataDirectory);
      if (postmaster?.status === "ready") return { ok: true };
      if (postmaster?.status === "stopping")
        return { ok: false, code: "stopping", detail: "the server is shutting down" };
      if (hasEnded()) return { ok: false, code: "exited", detail: "the server's process ended" };
      if (snapshot.isConfirmed()) {
        log.info("the server has replayed its WAL, and admits nobody before it is promoted or streams");
        return { ok: true };
      }
      progress.check(deadline);
      return null;
    }));
  if (outcome) return outcome;
  const isBackup = readControlFile(dataDirectory)?.isBackup === true;
  const cause = isBackup ? "; it lacks the WAL up to the end of the backup that backup_label.old describes" : "";
  return {
    ok: false,
    code: "not-ready",
    detail: `the server accepts no connections and hangs: ${progress.activity}${cause}`,
  };
}

function isLockHolderAlive(dataDirectory: string): boolean {
  const lock = readLockFile(dataDirectory);
  return lock !== null && existsSync(`/proc/${lock.pid}`);
}

/** Returns the last errors that the server logged before it exited, or its last lines if it logged no error. */
function readLastErrors(log: number, fromByte: number, dataDirectory: string): string {
  const sizeBytes = fstatSync(log).size;
  const startByte = Math.max(fromByte, sizeBytes - LOG_TAIL_BYTES);
  const buffer = Buffer.alloc(sizeBytes - startByte);
  readSync(log, buffer, 0, buffer.length, startByte);
  const lines = buffer.toString("utf8").trim().split("\n");
  const collected = /Future log output will appear in directory "(.*)"/.exec(lines.at(-1) ?? "")?.[1];
  if (collected !== undefined)
    return `the server has logged the reason in the newest file of ${resolve(dataDirectory, collected)}`;
  // A wrong setting is named only at the level LOG.
  const errorLines = lines.filter((line) =>
    /\b(?:FATAL|PANIC|DETAIL|HINT|error):|\bLOG: .*(?:parameter|syntax error in file) "/.test(line),
  );
  const last = errorLines.length > 0 ? errorLines.slice(-3) : lines.slice(-3);
  return last.join(" | ") || "the server's process exited without logging anything";
}

// The code below builds the settings that the agent passes on the server's command line. They override every file, and
// no copy of the data directory contains them, so a restored backup uses its own files.

/**
 * Clears any recovery target that a restore has left in the files, because a standby would stop or promote itself
 * there. Spec: OPEN-4
 */
const NO_TARGET = [
  FIRST_OWN_SETTING,
  "recovery_target_lsn=",
  "recovery_target_name=",
  "recovery_target_time=",
  "recovery_target_xid=",
];

/**
 * Returns the agent's own settings for a start, as arguments. This runs no program, to save CPU time: an old primary
 * starts just when its clients are reconnecting to its successor. Spec: OPEN-4
 */
export function startArguments(options: PostgresOptions): string[] {
  const restore = operatorSetting(options, "restore_command");
  const end = operatorSetting(options, "recovery_end_command");
  const settings = [...NO_TARGET];
  if (restore) settings.push(`restore_command=${wrapRestoreCommand(restore, options.dataDirectory)}`);
  // The command runs in the background, so that the promotion does not wait for it.
  if (end) settings.push(`recovery_end_command=(${end}\n) &`);
  return settings.flatMap((setting) => ["-c", setting]);
}

/**
 * Returns the arguments that raise a standby's connection and lock limits to its primary's, because it cannot start
 * with lower ones. The list is empty if its own settings suffice. Spec: OPEN-4
 */
export async function raisedSettings(options: PostgresOptions, deadline: Deadline): Promise<string[]> {
  const required = Object.entries(readRequiredSettings(options.dataDirectory) ?? {});
  const raised = required.map(async ([name, value]) => {
    const own = await readConfiguredValue(options, name, deadline);
    return own !== null && Number(own) < value ? ["-c", `${name}=${value}`] : [];
  });
  return (await Promise.all(raised)).flat();
}
