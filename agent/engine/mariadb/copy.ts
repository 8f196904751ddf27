/** Copies the primary with `mariadb-backup`, which the primary's agent runs, or with the operator's clone command. */
import { existsSync, readFileSync } from "node:fs";
import { readdir, readFile } from "node:fs/promises";
import { join } from "node:path";
import { PassThrough } from "node:stream";
import { Deadline } from "../../os/deadline.ts";
import { commandAs } from "../../os/account.ts";
import { signal as sendSignal } from "../../os/processes.ts";
import { until } from "../../os/wait.ts";
import { Refusal } from "../refusal.ts";
import { run, type Run } from "../../os/programs.ts";
import { type Gtid, gtidText, lastOf, parseGtids } from "./gtid.ts";
import { isEnabled, quoted, withConnection } from "../binlog/connection/connection.ts";
import { ask } from "../binlog/control.ts";
import { logsNothing, readDefaults } from "../binlog/server/defaults.ts";
import { jobOf } from "../../os/job.ts";
import { assertComplete, forgetSecrets, prepareCall, useOwnKeys } from "./copy-files.ts";
import { damageIn, failureOf, warningsOf } from "./copy-output.ts";
import { backupProgram, NO_PASSWORD } from "./copy-source.ts";
import { MARIADBD } from "./start.ts";
import { relinkTables, tablesOf } from "../binlog/rebuild/linked-tables.ts";
import { sizeOf } from "../../os/files.ts";
import { watchGrowth, FAILED, type Copier, type Copy, type Rebuilding } from "../binlog/rebuild/rebuild.ts";

const ANSWER_MS = 5_000;
const REPORT_EVERY_MS = 1_000;

export const MARIADB_BACKUP: Copier = {
  name: "mariadb-backup",
  engine: "mariadb",
  permission: 'server.rebuild = "clone"',
  program: MARIADBD,
  copy: async (control, fresh) => {
    const logs = logsNothing(await readDefaults(control.options, new Deadline(ANSWER_MS)));
    if (logs !== null) throw new Refusal(FAILED, `${logs.found}: ${logs.remedy}`);
    const { password } = await askPrimary(control);
    const command = control.allowed?.command ?? "";
    const beganMs = performance.now();
    await (command === "" ? fetchFromAgent(control, fresh, password) : runCommand(control, fresh, command));
    return finish(control, fresh, beganMs);
  },
  endForsakenCopy,
  takeRestored: (control, fresh) => finish(control, fresh, performance.now()),
  // The replication account may not list the binary logs, so this requests the log as a replica would.
  assertCanFollow: async (control, primary) => {
    const [own] = await ask(control, "SELECT @@global.gtid_slave_pos AS position");
    await primary.ask(
      `SET @mariadb_slave_capability = 4, @master_binlog_checksum = @@global.binlog_checksum,
         @slave_connect_state = ${quoted(String(own?.["position"]))}`,
    );
    await primary.requestLog({ file: "", position: 4, serverId: 0 }, control.deadline.remainingMs);
  },
};

/**
 * Kills the tools that a killed agent left running. They would keep writing, and prevent the primary from making
 * another backup. They are found by the environment variable that `runStep` sets.
 */
async function endForsakenCopy({ options: { dataDirectory } }: Rebuilding): Promise<void> {
  const mark = `\0INTERREX_TARGET_DIRECTORY=${dataDirectory}.clone-`;
  const isTool = async (pid: number): Promise<boolean> =>
    `\0${await readFile(`/proc/${pid}/environ`, "utf8").catch(() => "")}`.includes(mark);
  await until({ everyMs: 100, deadline: new Deadline(ANSWER_MS) }, async () => {
    let isClear = true;
    for (const pid of (await readdir("/proc")).map(Number)) {
      if (!(pid > 0 && (await isTool(pid)))) continue;
      sendSignal(pid, "SIGKILL");
      isClear = false;
    }
    return isClear;
  });
}

async function finish(control: Rebuilding, fresh: string, beganMs: number): Promise<Copy> {
  const { options, signal, warn } = control;
  const job = jobOf(options.runAs, signal, { warn });
  if (!isPrepared(fresh)) {
    await useOwnKeys(job, fresh, await readDefaults(options, new Deadline(ANSWER_MS)));
    await prepare(control, fresh, beganMs);
  }
  await forgetSecrets(job, fresh);
  await assertComplete(job, fresh, options.dataDirectory);
  await relinkTables(job, fresh, tablesOf(fresh));
  const start = await whereItBegins(control, fresh);
  return { directory: fresh, complete: (running) => tellStart(running, start) };
}

/** Runs a program in the copy's directory, as the server's account. */
async function step(
  { options, upstream, deadline, signal, warn }: Rebuilding,
  { what, fresh, words: [path, ...args] }: { what: string; fresh: string; words: [string, ...string[]] },
  streams: Pick<Run, "stdin" | "onOutput"> = {},
): Promise<void> {
  const own = {
    LC_ALL: "C",
    INTERREX_TARGET_DIRECTORY: fresh,
    INTERREX_SOURCE_HOST: upstream.host,
    INTERREX_SOURCE_PORT: String(upstream.port),
    INTERREX_SOURCE_USER: options.replicationUser,
  };
  const command = () => commandAs(options.runAs, { path, args, usual: {}, given: {}, own });
  const end = signal.aborted ? null : await run({ command, workingDirectory: fresh, deadline, signal, ...streams });
  if (end === null || signal.aborted) throw new Refusal("called-off", "the copy was cancelled");
  for (const line of warningsOf(end)) warn?.(line);
  if (!end.ok || damageIn(end) !== null) throw new Refusal(FAILED, `${what}: ${failureOf(end)}`);
}

async function runCommand(control: Rebuilding, fresh: string, command: string): Promise<void> {
  // The timeout restarts whenever the copy grows, so that a server of any size can be copied.
  const stopWatching = watchGrowth(fresh, (progress) => {
    control.deadline.beginAgain();
    control.onProgress(progress);
  });
  await step(control, { what: "clone_command", fresh, words: ["/bin/sh", "-c", command] }).finally(stopWatching);
}

/** Unpacks what the primary's agent sends. Spec: PEER-5 */
async function fetchFromAgent(control: Rebuilding, fresh: string, password: string): Promise<void> {
  const { options, deadline, fetchCopy, onProgress, warn } = control;
  if (!fetchCopy) throw new Refusal(FAILED, "this agent has no peer channel, over which the copy would come");
  if (password === "")
    throw new Refusal(FAILED, `${options.replicationUser} ${NO_PASSWORD.found}: ${NO_PASSWORD.remedy}`);
  // The program is only needed after the transfer, but that can take hours, so fail now if it is missing.
  backupProgram(options, "mariadb-backup");
  const words: [string, ...string[]] = [backupProgram(options, "mbstream"), "-x", "-C", fresh];
  const ending = new AbortController();
  const signal = AbortSignal.any([control.signal, ending.signal]);
  const stream = new PassThrough();
  let beganMs = performance.now();
  let nextReport = new Deadline(0);
  const onWait = (): void => {
    deadline.beginAgain();
    beganMs = performance.now();
  };
  const onBytes = (copiedBytes: number, estimate: number): void => {
    deadline.beginAgain();
    if (!nextReport.isOver) return;
    nextReport = new Deadline(REPORT_EVERY_MS);
    onProgress({ copiedBytes, totalBytes: Math.max(estimate, copiedBytes), forMs: performance.now() - beganMs });
  };
  const unpack = async (): Promise<void> => {
    await step({ ...control, signal }, { what: "mbstream", fresh, words }, { stdin: stream });
    if (!stream.writableEnded) throw new Refusal(FAILED, "mbstream has exited before the end of the copy");
  };
  const both = [unpack(), fetchCopy({ password, into: stream, signal, onWait, onBytes, onWarning: warn })];
  try {
    await Promise.all(both);
  } finally {
    ending.abort();
    await Promise.allSettled(both);
  }
}

async function prepare(control: Rebuilding, fresh: string, beganMs: number): Promise<void> {
  const copiedBytes = await sizeOf(fresh);
  let nextReport = new Deadline(0);
  // The copy does not grow while its redo log is applied, so the program's output counts as progress.
  const onOutput = (): void => {
    control.deadline.beginAgain();
    if (!nextReport.isOver) return;
    nextReport = new Deadline(REPORT_EVERY_MS);
    control.onProgress({ copiedBytes, totalBytes: null, forMs: performance.now() - beganMs });
  };
  const what = "mariadb-backup --prepare";
  await step(control, { what, fresh, words: prepareCall(control.options, fresh) }, { onOutput });
}

/** Throws if the directory contains no backup at all. */
function isPrepared(fresh: string): boolean {
  const file = firstOf(fresh, ["mariadb_backup_checkpoints", "xtrabackup_checkpoints"]);
  if (file === null) {
    const remedy = "have mariadb-backup write to $INTERREX_TARGET_DIRECTORY";
    throw new Refusal(FAILED, `clone_command succeeded, but left no backup: ${remedy}`);
  }
  return /backup_type\s*=\s*log-applied/.test(readFileSync(file, "utf8"));
}

function firstOf(directory: string, names: readonly string[]): string | null {
  return names.map((name) => join(directory, name)).find((path) => existsSync(path)) ?? null;
}

/**
 * Returns the last GTID of each server id in the primary's log, up to the backup. The backup itself only records the
 * very last GTID.
 */
async function whereItBegins(control: Rebuilding, fresh: string): Promise<Gtid[]> {
  const file = firstOf(fresh, ["mariadb_backup_binlog_info", "xtrabackup_binlog_info"]);
  const text = file === null ? "" : (readFileSync(file, "utf8").trim().split(/\s+/)[2] ?? "");
  const end = lastOf(parseGtids(text));
  if (end === null)
    throw new Refusal(FAILED, "the backup does not say at which GTID it was made: use --binlog-info=on");
  const before = (await askPrimary(control)).log.filter(
    ({ server, sequence }) => server !== end.server && sequence < end.sequence,
  );
  return [...before, end];
}

/**
 * Returns the source's GTID state, and the password that it accepted. Throws a Refusal unless the source is a primary:
 * on a replica that applies in parallel, the tables can be ahead of or behind the position that the backup records.
 */
function askPrimary({ upstreamTarget }: Rebuilding): Promise<{ log: Gtid[]; password: string }> {
  return withConnection(upstreamTarget, async (connection) => {
    const row = await connection.askOne(
      "SELECT @@global.gtid_binlog_state AS log, @@global.read_only AS read_only",
      ANSWER_MS,
    );
    if (!isEnabled(row["read_only"])) return { log: parseGtids(String(row["log"])), password: connection.password };
    throw new Refusal(FAILED, "the server to copy is a replica: only a clone of the primary is complete");
  });
}

/** A backup has no binary log, so the new server's GTID state must be set explicitly. */
async function tellStart(control: Rebuilding, start: readonly Gtid[]): Promise<void> {
  const state = start.map(gtidText).join();
  const end = lastOf(start);
  await ask(control, "RESET MASTER");
  await ask(control, `SET GLOBAL gtid_binlog_state = ${quoted(state)}`);
  await ask(control, `SET GLOBAL gtid_slave_pos = ${quoted(end ? gtidText(end) : "")}`);
}
