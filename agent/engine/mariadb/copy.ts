/**
 * Copies the primary with `mariadb-backup`, which the primary's agent runs, or with the operator's clone command.
 *
 * Only a primary is copied. On a replica that applies transactions in parallel, the GTID that `mariadb-backup` records
 * does not always match the tables. A copy that lacks a transaction would replicate without an error, and could be
 * promoted.
 */
import { existsSync, readFileSync } from "node:fs";
import { readFile } from "node:fs/promises";
import { join } from "node:path";
import { PassThrough } from "node:stream";
import { Deadline } from "../../os/deadline.ts";
import { commandAs } from "../../os/account.ts";
import { signal as sendSignal, listPids } from "../../os/processes.ts";
import { until } from "../../os/wait.ts";
import { Refusal } from "../refusal.ts";
import { run, type RunProgramOptions } from "../../os/programs.ts";
import { type Gtid, formatGtid, findLastGtid, parseGtids } from "./gtid.ts";
import { isEnabled, quoteString } from "../binlog/connection/connection.ts";
import { runQuery } from "../binlog/control.ts";
import { findLoggingProblem, readDefaults } from "../binlog/server/defaults.ts";
import { updateMetadata } from "../binlog/server/metadata.ts";
import { makeJob } from "../../os/job.ts";
import { assertComplete, removeSecrets, buildPrepareCommand, useLocalKeys } from "./copy-files.ts";
import { describeDamage, describeBackupFailure, listBackupWarnings } from "./copy-output.ts";
import { findBackupProgram, NO_PASSWORD } from "./copy-source.ts";
import { MARIADBD } from "./start.ts";
import { relinkTables, linkedTablesDirectory } from "../binlog/rebuild/linked-tables.ts";
import { measureDirectory } from "../../os/files.ts";
import {
  watchGrowth,
  withPrimary,
  CLONE_FAILED,
  type Copier,
  type Copy,
  type RebuildContext,
} from "../binlog/rebuild/rebuild.ts";

const QUERY_TIMEOUT_MS = 5_000;
const REPORT_EVERY_MS = 1_000;

export const MARIADB_BACKUP: Copier = {
  name: "mariadb-backup",
  engine: "mariadb",
  permission: 'server.rebuild = "clone"',
  program: MARIADBD,
  copy: async (control, copyDirectory) => {
    const logs = findLoggingProblem(await readDefaults(control.options, new Deadline(QUERY_TIMEOUT_MS)));
    if (logs !== null) throw new Refusal(CLONE_FAILED, `${logs.found}: ${logs.remedy}`);
    const { password } = await queryPrimary(control);
    const command = control.allowed?.command ?? "";
    const beganMs = performance.now();
    await (command === ""
      ? fetchFromAgent(control, copyDirectory, password)
      : runCommand(control, copyDirectory, command));
    return finish(control, copyDirectory, beganMs);
  },
  stopOrphanedCopy: killOrphanedTools,
  takeRestored: (control, copyDirectory) => finish(control, copyDirectory, performance.now()),
  // The replication account may not list the binary logs, so this requests the log as a replica would.
  assertCanFollow: async (control, primary) => {
    const [own] = await runQuery(control, "SELECT @@global.gtid_slave_pos AS position");
    await primary.query(
      `SET @mariadb_slave_capability = 4, @master_binlog_checksum = @@global.binlog_checksum,
         @slave_connect_state = ${quoteString(String(own?.["position"]))}`,
    );
    await primary.requestBinlog({ file: "", position: 4, serverId: 0 }, control.deadline.remainingMs);
  },
};

/**
 * Kills the tools that a killed agent left running. They would keep writing, and prevent the primary from making
 * another backup. They are found by the environment variable that `runStep` sets.
 */
async function killOrphanedTools({ options: { dataDirectory } }: RebuildContext): Promise<void> {
  const mark = `\0INTERREX_TARGET_DIRECTORY=${dataDirectory}.clone-`;
  const isTool = async (pid: number): Promise<boolean> =>
    `\0${await readFile(`/proc/${pid}/environ`, "utf8").catch(() => "")}`.includes(mark);
  await until({ everyMs: 100, deadline: new Deadline(QUERY_TIMEOUT_MS) }, async () => {
    let isClear = true;
    for (const pid of listPids()) {
      if (!(await isTool(pid))) continue;
      sendSignal(pid, "SIGKILL");
      isClear = false;
    }
    return isClear;
  });
}

async function finish(control: RebuildContext, copyDirectory: string, beganMs: number): Promise<Copy> {
  const { options, signal, warn } = control;
  const job = makeJob(options.runAs, signal, { warn });
  if (!isPrepared(copyDirectory)) {
    await useLocalKeys(job, copyDirectory, await readDefaults(options, new Deadline(QUERY_TIMEOUT_MS)));
    await prepare(control, copyDirectory, beganMs);
  }
  await removeSecrets(job, copyDirectory);
  await assertComplete(job, copyDirectory, options.dataDirectory);
  await relinkTables(job, copyDirectory, linkedTablesDirectory(copyDirectory));
  const start = await readStartGtids(control, copyDirectory);
  return { directory: copyDirectory, complete: (running) => setStartGtids(running, start) };
}

/** Runs a program in the copy's directory, as the server's account. */
async function runStep(
  { options, upstream, deadline, signal, warn }: RebuildContext,
  { what, fresh, argv: [path, ...args] }: { what: string; fresh: string; argv: [string, ...string[]] },
  streams: Pick<RunProgramOptions, "stdin" | "onOutput"> = {},
): Promise<void> {
  const forcedEnv = {
    LC_ALL: "C",
    INTERREX_TARGET_DIRECTORY: fresh,
    INTERREX_SOURCE_HOST: upstream.host,
    INTERREX_SOURCE_PORT: String(upstream.port),
    INTERREX_SOURCE_USER: options.replicationUser,
  };
  const command = () => commandAs(options.runAs, { path, args, defaultEnv: {}, fileEnv: {}, forcedEnv });
  const end = signal.aborted ? null : await run({ command, workingDirectory: fresh, deadline, signal, ...streams });
  if (end === null || signal.aborted) throw new Refusal("called-off", "the copy was cancelled");
  for (const line of listBackupWarnings(end)) warn?.(line);
  if (!end.ok || describeDamage(end) !== null)
    throw new Refusal(CLONE_FAILED, `${what}: ${describeBackupFailure(end)}`);
}

async function runCommand(control: RebuildContext, copyDirectory: string, command: string): Promise<void> {
  // The timeout restarts whenever the copy grows, so that a server of any size can be copied.
  const stopWatching = watchGrowth(copyDirectory, (progress) => {
    control.deadline.restart();
    control.onProgress(progress);
  });
  await runStep(control, { what: "clone_command", fresh: copyDirectory, argv: ["/bin/sh", "-c", command] }).finally(
    stopWatching,
  );
}

/** Unpacks what the primary's agent sends. Spec: PEER-5 */
async function fetchFromAgent(control: RebuildContext, copyDirectory: string, password: string): Promise<void> {
  const { options, deadline, fetchCopy, onProgress, warn } = control;
  if (!fetchCopy) throw new Refusal(CLONE_FAILED, "this agent has no peer channel, over which the copy would come");
  if (password === "")
    throw new Refusal(CLONE_FAILED, `${options.replicationUser} ${NO_PASSWORD.found}: ${NO_PASSWORD.remedy}`);
  // The program is only needed after the transfer, but that can take hours, so fail now if it is missing.
  findBackupProgram(options, "mariadb-backup");
  const argv: [string, ...string[]] = [findBackupProgram(options, "mbstream"), "-x", "-C", copyDirectory];
  const controller = new AbortController();
  const signal = AbortSignal.any([control.signal, controller.signal]);
  const stream = new PassThrough();
  let beganMs = performance.now();
  let nextReport = new Deadline(0);
  const onWait = (): void => {
    deadline.restart();
    beganMs = performance.now();
  };
  const onBytes = (copiedBytes: number, estimate: number): void => {
    deadline.restart();
    if (!nextReport.isExpired) return;
    nextReport = new Deadline(REPORT_EVERY_MS);
    onProgress({ copiedBytes, totalBytes: Math.max(estimate, copiedBytes), forMs: performance.now() - beganMs });
  };
  const unpack = async (): Promise<void> => {
    await runStep({ ...control, signal }, { what: "mbstream", fresh: copyDirectory, argv }, { stdin: stream });
    if (!stream.writableEnded) throw new Refusal(CLONE_FAILED, "mbstream has exited before the end of the copy");
  };
  const both = [unpack(), fetchCopy({ password, into: stream, signal, onWait, onBytes, onWarning: warn })];
  try {
    await Promise.all(both);
  } finally {
    controller.abort();
    await Promise.allSettled(both);
  }
}

async function prepare(control: RebuildContext, copyDirectory: string, beganMs: number): Promise<void> {
  const copiedBytes = await measureDirectory(copyDirectory);
  let nextReport = new Deadline(0);
  // The copy does not grow while its redo log is applied, so the program's output counts as progress.
  const onOutput = (): void => {
    control.deadline.restart();
    if (!nextReport.isExpired) return;
    nextReport = new Deadline(REPORT_EVERY_MS);
    control.onProgress({ copiedBytes, totalBytes: null, forMs: performance.now() - beganMs });
  };
  const what = "mariadb-backup --prepare";
  await runStep(
    control,
    { what, fresh: copyDirectory, argv: buildPrepareCommand(control.options, copyDirectory) },
    { onOutput },
  );
}

/**
 * Whether `mariadb-backup --prepare` has already run on the copy. Throws if the directory contains no backup at all.
 */
function isPrepared(copyDirectory: string): boolean {
  const file = findFirstFile(copyDirectory, ["mariadb_backup_checkpoints", "xtrabackup_checkpoints"]);
  if (file === null) {
    const remedy = "have mariadb-backup write to $INTERREX_TARGET_DIRECTORY";
    throw new Refusal(CLONE_FAILED, `clone_command succeeded, but left no backup: ${remedy}`);
  }
  return /backup_type\s*=\s*log-applied/.test(readFileSync(file, "utf8"));
}

function findFirstFile(directory: string, names: readonly string[]): string | null {
  return names.map((name) => join(directory, name)).find((path) => existsSync(path)) ?? null;
}

/**
 * Returns the last GTID of each server id in the primary's log, up to the backup. The backup itself only records the
 * very last GTID.
 */
async function readStartGtids(control: RebuildContext, copyDirectory: string): Promise<Gtid[]> {
  const file = findFirstFile(copyDirectory, ["mariadb_backup_binlog_info", "xtrabackup_binlog_info"]);
  const text = file === null ? "" : (readFileSync(file, "utf8").trim().split(/\s+/)[2] ?? "");
  const end = findLastGtid(parseGtids(text));
  if (end === null)
    throw new Refusal(CLONE_FAILED, "the backup does not say at which GTID it was made: use --binlog-info=on");
  const before = (await queryPrimary(control)).log.filter(
    ({ server, sequence }) => server !== end.server && sequence < end.sequence,
  );
  return [...before, end];
}

/**
 * Returns the source's GTID state, and the password that it accepted. Throws a Refusal unless the source is a primary:
 * on a replica that applies in parallel, the tables can be ahead of or behind the position that the backup records.
 */
function queryPrimary(control: RebuildContext): Promise<{ log: Gtid[]; password: string }> {
  return withPrimary(control, async (connection) => {
    const row = await connection.queryOne(
      "SELECT @@global.gtid_binlog_state AS log, @@global.read_only AS read_only",
      QUERY_TIMEOUT_MS,
    );
    if (!isEnabled(row["read_only"])) return { log: parseGtids(String(row["log"])), password: connection.password };
    throw new Refusal(CLONE_FAILED, "the server to copy is a replica: only a clone of the primary is complete");
  });
}

/** A backup has no binary log, so the new server's GTID state must be set explicitly. */
async function setStartGtids(control: RebuildContext, start: readonly Gtid[]): Promise<void> {
  const state = start.map(formatGtid).join();
  const end = findLastGtid(start);
  updateMetadata(control.options.dataDirectory, { completeUpTo: end?.sequence ?? 0 });
  await runQuery(control, "RESET MASTER");
  await runQuery(control, `SET GLOBAL gtid_binlog_state = ${quoteString(state)}`);
  await runQuery(control, `SET GLOBAL gtid_slave_pos = ${quoteString(end ? formatGtid(end) : "")}`);
}
