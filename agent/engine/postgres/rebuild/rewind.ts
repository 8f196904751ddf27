/**
 * Rebuilds a data directory with pg_rewind, which copies only what differs. The real run cannot be undone, so
 * everything that could make it fail is checked first, including by a dry run.
 */
import { existsSync, rmSync, statSync } from "node:fs";
import { dirname, join } from "node:path";
import type { Endpoint } from "#shared/domain/messages.ts";
import { type Archive, archiveLookup } from "../archive/command.ts";
import { readControlFile } from "../files/control-file.ts";
import { patienceOf } from "../connection/control.ts";
import { Deadline } from "../../../os/deadline.ts";
import { serverProcesses } from "../../../os/processes.ts";
import { lastOutput, type ProgramEnd } from "../../../os/programs.ts";
import { runProgram } from "../host/programs.ts";
import { markBegun, markEnded, restoreAfterRewind } from "./damage.ts";
import { configurationLinks } from "./files.ts";
import { findReadOnlyFiles, makeWritable, mustHaveRoom } from "./rewind-target.ts";
import { findNeededWal, keepingSegments, type NeededWal, onlyAClone } from "./rewind-wal.ts";
import { listSource, prepareSource, sourceConninfo, tablespacesOf } from "./source.ts";
import { beforeTrial, stopServer, tryOut } from "./trial.ts";
import { Complaints, isEmptyDirectory } from "./whole.ts";
import { startServer } from "../server/start.ts";
import { assertNotCancelled, assertOk, Refusal, waitFor } from "../../refusal.ts";
import type { Copying } from "../../engine.ts";
import type { Control } from "../connection/control.ts";
import { possibleWriters } from "../server/stopping.ts";

const IMPOSSIBLE = "rewind-not-possible";
const FAILED = "rewind-failed";
const LOOK_MS = 5_000;
const ARCHIVER_TIMEOUT_MS = 10_000;

export interface Rewind extends Control, Pick<Copying, "mayReplace" | "warn"> {
  upstream: Endpoint;
  onExit: () => void;
}

/**
 * Checks that a rewind is possible, without changing anything. Throws `rewind-not-possible`, or `rebuild-not-allowed`
 * if only a clone can help.
 */
export async function mayRewind({ options, upstream, deadline }: Rewind): Promise<void> {
  for (const program of ["pg_rewind", "pg_controldata"]) {
    const path = join(options.binDirectory, program);
    if (!existsSync(path)) throw impossible(`${path} is not there: install it, or set server.rebuild = "clone"`);
  }
  await mustTrackHints(options);
  await prepareSource(upstream, options, deadline);
  mustHaveDirectories(await tablespacesOf(upstream, options), options.dataDirectory);
}

/**
 * A tablespace that this server does not have yet will be created at the same path as on the source, so that directory
 * must exist and be empty.
 */
function mustHaveDirectories(tablespaces: ReadonlyMap<string, string>, dataDirectory: string): void {
  for (const [oid, location] of tablespaces) {
    if (location === "" || existsSync(join(dataDirectory, "pg_tblspc", oid))) continue;
    if (isEmptyDirectory(location) && statSync(location).uid === statSync(dataDirectory).uid) continue;
    throw impossible(
      `the primary has a new tablespace in ${location}: make that an empty directory of the server's account here, and try again`,
    );
  }
}

/** Without data checksums or `wal_log_hints`, a page may differ from the source's although no WAL record shows it. */
async function mustTrackHints(options: Control["options"]): Promise<void> {
  const said = await runProgram({
    path: join(options.binDirectory, "pg_controldata"),
    args: ["-D", options.dataDirectory],
    owner: options,
    workingDirectory: options.dataDirectory,
    deadline: new Deadline(LOOK_MS),
  });
  if (!said.ok) throw impossible(`pg_controldata does not read ${options.dataDirectory}: ${lastOutput(said)}`);
  const hasHints = /^wal_log_hints setting:\s+on$/m.test(said.output);
  const hasChecksums = /^Data page checksum version:\s+[1-9]/m.test(said.output);
  if (hasHints || hasChecksums) return;
  throw onlyAClone("a rewind needs data checksums or wal_log_hints = on, and this server had neither");
}

/**
 * Stops the server cleanly and rewinds it. This host's configuration is then restored from the copy in `kept`, even
 * after a failure. Throws `rewind-failed` if the data directory may be unusable. After any other error the directory is
 * unchanged.
 */
export async function rewind(control: Rewind, kept: string): Promise<string> {
  const { dataDirectory } = control.options;
  await stopInGoodOrder(control);
  await untilArchiverEnds(control);
  const readOnly = await findReadOnlyFiles(control);
  const links = configurationLinks(dataDirectory);
  // `restore_command` is read now, because it may be in a file behind one of the symlinks that are replaced below.
  const isArchived = archiveLookup(control.options, control.signal);
  // The source lists its symlinks as the files that they point to, and even a dry run fails if this server has a
  // symlink instead. So if there are symlinks, the dry run must wait until they are replaced.
  let wal = links.length === 0 ? await checkRewind(control, isArchived) : null;
  mustBeStopped(dataDirectory);
  await assertOk(control.mayReplace());
  markBegun(kept, dataDirectory);
  const restore = () => restoreAfterRewind(dirname(kept), dataDirectory);
  try {
    await makeWritable(control, links);
    wal ??= await checkRewind(control, isArchived);
    mustBeStopped(dataDirectory);
    // This comes after all checks, because a refused rewind must leave these files unchanged.
    await makeWritable(
      control,
      readOnly.filter((path) => !links.includes(path)),
    );
  } catch (error) {
    await orFail(restore);
    markEnded(kept);
    throw error;
  }
  const { own, needsArchive } = wal;
  await orFail(async () => {
    try {
      await keepingSegments(dataDirectory, own, () => overwrite(control));
    } finally {
      await restore();
    }
    rmSync(join(dataDirectory, "recovery.signal"), { force: true });
    await tryOut({ ...control, code: FAILED, needsArchive, isRewound: true });
    markEnded(kept);
  });
  return "pg_rewind";
}

function mustBeStopped(dataDirectory: string): void {
  if (serverProcesses(dataDirectory).length > 0) throw impossible("somebody has started the server meanwhile: end it");
}

async function overwrite(control: Rewind): Promise<void> {
  const ended = await runRewind(control, []);
  new Complaints(control).read(ended.output);
  if (!ended.ok) throw new Error(lastOutput(ended));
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
async function stopInGoodOrder(control: Rewind): Promise<void> {
  const { options } = control;
  if (possibleWriters(options.dataDirectory).length === 0) {
    if (hasEndedWell(options.dataDirectory)) return;
    const started = await startServer(control);
    if (!started.ok && started.code === "called-off") throw new Refusal(started.code, started.detail);
    if (!started.ok) throw impossible(`it has crashed and does not start (${started.code}): ${started.detail}`);
  }
  await stopServer(control, IMPOSSIBLE);
  if (!hasEndedWell(options.dataDirectory)) throw impossible("the server did not shut down cleanly in time: try again");
}

/** The archiver may still be copying its last segment, which pg_rewind could replace. */
async function untilArchiverEnds(control: Rewind): Promise<void> {
  const { dataDirectory } = control.options;
  const deadline = new Deadline(Math.min(ARCHIVER_TIMEOUT_MS, control.deadline.remainingMs));
  const hasEnded = () => serverProcesses(dataDirectory).length === 0 || possibleWriters(dataDirectory).length > 0;
  await waitFor("the end of the archiver's last copy", patienceOf({ deadline }), hasEnded);
}

function hasEndedWell(dataDirectory: string): boolean {
  const state = readControlFile(dataDirectory)?.state;
  return state === "stopped" || state === "stopped-in-recovery";
}

/**
 * pg_rewind runs in the data directory so that it can be found by its working directory, like the server's processes.
 */
function runRewind({ options, upstream, deadline }: Rewind, words: string[]): Promise<ProgramEnd> {
  const { dataDirectory, binDirectory } = options;
  const source = sourceConninfo(upstream, options);
  return runProgram({
    path: join(binDirectory, "pg_rewind"),
    args: ["--target-pgdata", dataDirectory, "--source-server", source, "--no-ensure-shutdown", ...words],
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
  const tried = await runRewind(control, ["--dry-run"]);
  assertNotCancelled(control);
  const said = `a dry run of pg_rewind says: ${lastOutput(tried)}`;
  // Either this server has removed its own WAL from before the fork, or it crashed before the first checkpoint after
  // its promotion. Up to version 15, pg_rewind then reads the timeline from the previous checkpoint.
  if (/could not (?:find previous|read) WAL record/.test(tried.output)) throw onlyAClone(said);
  if (!tried.ok) throw impossible(said);
  const [, fork] = /diverged at WAL location (\S+)/.exec(tried.output) ?? [];
  const [, lsn, timeline] = /last common checkpoint at (\S+) on timeline (\d+)/.exec(tried.output) ?? [];
  // Up to version 15, pg_rewind sees no difference while the source's control file does not show its promotion.
  if (fork === undefined || lsn === undefined)
    throw impossible("pg_rewind sees no difference yet: run CHECKPOINT on the primary and try again");
  const source = await listSource(upstream, options, deadline);
  const wal = await findNeededWal({ ...control, isArchived }, source, {
    fork,
    checkpoint: { lsn, timeline: Number(timeline) },
  });
  await mustHaveRoom(options.dataDirectory, source);
  return wal;
}

function impossible(detail: string): Refusal {
  return new Refusal(IMPOSSIBLE, detail);
}
