/**
 * Rebuilds a data directory with pg_rewind, which copies only what differs. The real run cannot be undone, so
 * everything that could make it fail is checked first, including by a dry run.
 */
import { existsSync, rmSync, statSync } from "node:fs";
import { dirname, join } from "node:path";
import type { Endpoint } from "#shared/domain/messages.ts";
import { type Archive, createArchiveLookup } from "../archive/command.ts";
import { readControlFile } from "../files/control-file.ts";
import { getPollOptions } from "../connection/control.ts";
import { Deadline } from "../../../os/deadline.ts";
import { serverProcesses } from "../../../os/processes.ts";
import { formatLastOutput, type ProgramResult } from "../../../os/programs.ts";
import { runProgram } from "../host/programs.ts";
import { markRewindStarted, clearRewindMarker, restoreAfterRewind } from "./unfinished-rewind.ts";
import { configurationLinks } from "./files.ts";
import { findReadOnlyFiles, makeWritable, assertRoomForRewind } from "./rewind-target.ts";
import { findNeededWal, withSegmentsPreserved, type NeededWal, cloneRequiredError } from "./rewind-wal.ts";
import { listSource, prepareSource, sourceConninfo, readSourceTablespaces } from "./source.ts";
import { beforeTrial, stopServer, runTrialStart } from "./trial.ts";
import { CopyOutputScanner, isEmptyDirectory } from "./verify-copy.ts";
import { startServer } from "../server/start.ts";
import { assertNotCancelled, assertOk, Refusal, waitFor } from "../../refusal.ts";
import type { CopyOptions } from "../../engine.ts";
import type { Control } from "../connection/control.ts";
import { listPossibleWriters } from "../server/stopping.ts";

const IMPOSSIBLE = "rewind-not-possible";
const FAILED = "rewind-failed";
const CONTROLDATA_TIMEOUT_MS = 5_000;
const ARCHIVER_TIMEOUT_MS = 10_000;

export interface Rewind extends Control, Pick<CopyOptions, "mayReplace" | "warn"> {
  upstream: Endpoint;
  onExit: () => void;
}

/**
 * Checks that a rewind is possible, without changing anything. Throws `rewind-not-possible`, or `rebuild-not-allowed`
 * if only a clone can help.
 */
export async function assertCanRewind({ options, upstream, deadline }: Rewind): Promise<void> {
  for (const program of ["pg_rewind", "pg_controldata"]) {
    const path = join(options.binDirectory, program);
    if (!existsSync(path)) throw impossible(`${path} is not there: install it, or set server.rebuild = "clone"`);
  }
  await assertHintsLogged(options);
  await prepareSource(upstream, options, deadline);
  assertTablespaceDirectories(await readSourceTablespaces(upstream, options), options.dataDirectory);
}

/**
 * A tablespace that this server does not have yet will be created at the same path as on the source, so that directory
 * must exist and be empty.
 */
function assertTablespaceDirectories(tablespaces: ReadonlyMap<string, string>, dataDirectory: string): void {
  for (const [oid, location] of tablespaces) {
    if (location === "" || existsSync(join(dataDirectory, "pg_tblspc", oid))) continue;
    if (isEmptyDirectory(location) && statSync(location).uid === statSync(dataDirectory).uid) continue;
    throw impossible(
      `the primary has a new tablespace in ${location}: make that an empty directory of the server's account here, and try again`,
    );
  }
}

/**
 * Throws unless the server had data checksums or `wal_log_hints`. Without them, a page may differ from the source's
 * although no WAL record shows it.
 */
async function assertHintsLogged(options: Control["options"]): Promise<void> {
  const result = await runProgram({
    path: join(options.binDirectory, "pg_controldata"),
    args: ["-D", options.dataDirectory],
    owner: options,
    workingDirectory: options.dataDirectory,
    deadline: new Deadline(CONTROLDATA_TIMEOUT_MS),
  });
  if (!result.ok)
    throw impossible(`pg_controldata does not read ${options.dataDirectory}: ${formatLastOutput(result)}`);
  const hasHints = /^wal_log_hints setting:\s+on$/m.test(result.output);
  const hasChecksums = /^Data page checksum version:\s+[1-9]/m.test(result.output);
  if (hasHints || hasChecksums) return;
  throw cloneRequiredError("a rewind needs data checksums or wal_log_hints = on, and this server had neither");
}

/**
 * Stops the server cleanly and rewinds it. This host's configuration is then restored from the copy in `kept`, even
 * after a failure. Throws `rewind-failed` if the data directory may be unusable. After any other error the directory is
 * unchanged.
 */
export async function rewind(control: Rewind, kept: string): Promise<string> {
  const { dataDirectory } = control.options;
  await ensureCleanShutdown(control);
  await untilArchiverEnds(control);
  const readOnly = await findReadOnlyFiles(control);
  const links = configurationLinks(dataDirectory);
  // `restore_command` is read now, because it may be in a file behind one of the symlinks that are replaced below.
  const isArchived = createArchiveLookup(control.options, control.signal);
  // pg_rewind sees the source's symlinks as regular files, and even its dry run fails if this server has a symlink at
  // such a path. So if there are symlinks, the dry run must wait until they are replaced with files.
  let wal = links.length === 0 ? await checkRewind(control, isArchived) : null;
  assertStopped(dataDirectory);
  await assertOk(control.mayReplace());
  markRewindStarted(kept, dataDirectory);
  const restore = () => restoreAfterRewind(dirname(kept), dataDirectory);
  try {
    await makeWritable(control, links);
    wal ??= await checkRewind(control, isArchived);
    assertStopped(dataDirectory);
    // This comes after all checks, because a refused rewind must leave these files unchanged.
    await makeWritable(
      control,
      readOnly.filter((path) => !links.includes(path)),
    );
  } catch (error) {
    await orFail(restore);
    clearRewindMarker(kept);
    throw error;
  }
  const { own, needsArchive } = wal;
  await orFail(async () => {
    try {
      await withSegmentsPreserved(dataDirectory, own, () => overwrite(control));
    } finally {
      await restore();
    }
    rmSync(join(dataDirectory, "recovery.signal"), { force: true });
    await runTrialStart({ ...control, code: FAILED, needsArchive, isRewound: true });
    clearRewindMarker(kept);
  });
  return "pg_rewind";
}

function assertStopped(dataDirectory: string): void {
  if (serverProcesses(dataDirectory).length > 0) throw impossible("somebody has started the server meanwhile: end it");
}

async function overwrite(control: Rewind): Promise<void> {
  const result = await runRewind(control, []);
  new CopyOutputScanner(control).read(result.output);
  if (!result.ok) throw new Error(formatLastOutput(result));
}

async function orFail(work: () => Promise<void>): Promise<void> {
  try {
    await work();
  } catch (error) {
    throw new Refusal(
      FAILED,
      `pg_rewind: ${(error as Error).message}: only a clone makes the data directory usable again`,
    );
  }
}

/**
 * pg_rewind refuses a server that has crashed, and cannot run crash recovery itself for one that would start as a
 * standby. So a crashed server is started and stopped once.
 */
async function ensureCleanShutdown(control: Rewind): Promise<void> {
  const { options } = control;
  if (listPossibleWriters(options.dataDirectory).length === 0) {
    if (wasShutDownCleanly(options.dataDirectory)) return;
    const started = await startServer(control);
    if (!started.ok && started.code === "called-off") throw new Refusal(started.code, started.detail);
    if (!started.ok) throw impossible(`it has crashed and does not start (${started.code}): ${started.detail}`);
  }
  await stopServer(control, IMPOSSIBLE);
  if (!wasShutDownCleanly(options.dataDirectory))
    throw impossible("the server did not shut down cleanly in time: try again");
}

/** The archiver may still be copying its last segment, which pg_rewind could replace. */
async function untilArchiverEnds(control: Rewind): Promise<void> {
  const { dataDirectory } = control.options;
  const deadline = new Deadline(Math.min(ARCHIVER_TIMEOUT_MS, control.deadline.remainingMs));
  const hasEnded = () => serverProcesses(dataDirectory).length === 0 || listPossibleWriters(dataDirectory).length > 0;
  await waitFor("the end of the archiver's last copy", getPollOptions({ deadline }), hasEnded);
}

function wasShutDownCleanly(dataDirectory: string): boolean {
  const state = readControlFile(dataDirectory)?.state;
  return state === "stopped" || state === "stopped-in-recovery";
}

/**
 * pg_rewind runs in the data directory so that it can be found by its working directory, like the server's processes.
 */
function runRewind({ options, upstream, deadline }: Rewind, extraArgs: string[]): Promise<ProgramResult> {
  const { dataDirectory, binDirectory } = options;
  const source = sourceConninfo(upstream, options);
  return runProgram({
    path: join(binDirectory, "pg_rewind"),
    args: ["--target-pgdata", dataDirectory, "--source-server", source, "--no-ensure-shutdown", ...extraArgs],
    owner: options,
    workingDirectory: dataDirectory,
    deadline: beforeTrial(deadline),
  });
}

/**
 * Runs pg_rewind with `--dry-run`, and then checks the WAL and disk space, which the dry run does not. Changes nothing.
 */
async function checkRewind(control: Rewind, isArchived: Archive["has"]): Promise<NeededWal> {
  const { options, upstream, deadline } = control;
  const dryRun = await runRewind(control, ["--dry-run"]);
  assertNotCancelled(control);
  const detail = `a dry run of pg_rewind says: ${formatLastOutput(dryRun)}`;
  // This error has two causes. This server may have removed its own WAL from before the fork. Or it crashed before the
  // first checkpoint after its promotion, in which case pg_rewind up to version 15 takes the timeline from the previous
  // checkpoint.
  if (/could not (?:find previous|read) WAL record/.test(dryRun.output)) throw cloneRequiredError(detail);
  if (!dryRun.ok) throw impossible(detail);
  const [, fork] = /diverged at WAL location (\S+)/.exec(dryRun.output) ?? [];
  const [, lsn, timeline] = /last common checkpoint at (\S+) on timeline (\d+)/.exec(dryRun.output) ?? [];
  // Up to version 15, pg_rewind sees no difference while the source's control file does not show its promotion.
  if (fork === undefined || lsn === undefined)
    throw impossible("pg_rewind sees no difference yet: run CHECKPOINT on the primary and try again");
  const source = await listSource(upstream, options, deadline);
  const wal = await findNeededWal({ ...control, isArchived }, source, {
    fork,
    checkpoint: { lsn, timeline: Number(timeline) },
  });
  await assertRoomForRewind(options.dataDirectory, source);
  return wal;
}

function impossible(detail: string): Refusal {
  return new Refusal(IMPOSSIBLE, detail);
}
