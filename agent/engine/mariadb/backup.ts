/** Copies the primary with `mariadb-backup`, by a command of the operator's. */
import { existsSync, readFileSync } from "node:fs";
import { join } from "node:path";
import { Deadline } from "../../os/deadline.ts";
import { commandAs } from "../../os/account.ts";
import { Refusal } from "../refusal.ts";
import { lastOutput, run } from "../../os/programs.ts";
import { type Gtid, gtidText, lastOf, parseGtids } from "./gtid.ts";
import { quoted, ServerConnection } from "../binlog/connection/connection.ts";
import { ask } from "../binlog/control.ts";
import { logsNothing, readDefaults } from "../binlog/server/defaults.ts";
import { MARIADBD } from "./start.ts";
import { removeTableLinks } from "../binlog/rebuild/outside.ts";
import { sizeOf, watchGrowth, FAILED, type Copier, type Rebuilding } from "../binlog/rebuild/rebuild.ts";

const ANSWER_MS = 5_000;
const REPORT_EVERY_MS = 1_000;

export const MARIADB_BACKUP: Copier = {
  name: "clone_command",
  permission: 'server.rebuild = "clone" and server.clone_command',
  program: MARIADBD,
  copy: async (control, fresh) => {
    const logs = logsNothing(await readDefaults(control.options, new Deadline(ANSWER_MS)));
    if (logs !== null) throw new Refusal(FAILED, `${logs.found}: ${logs.remedy}`);
    await askPrimary(control);
    await copyPrimary(control, fresh, control.allowed?.command ?? "");
    await removeTableLinks(fresh);
    const start = await whereItBegins(control, fresh);
    return { directory: fresh, complete: (running) => tellStart(running, start) };
  },
};

async function copyPrimary(control: Rebuilding, fresh: string, command: string): Promise<void> {
  const { options, upstream, deadline, signal, onProgress } = control;
  const own = {
    LC_ALL: "C",
    INTERREX_TARGET_DIRECTORY: fresh,
    INTERREX_SOURCE_HOST: upstream.host,
    INTERREX_SOURCE_PORT: String(upstream.port),
    INTERREX_SOURCE_USER: options.replicationUser,
  };
  const step = async (what: string, words: [string, ...string[]], onOutput = () => {}) => {
    const [path, ...args] = words;
    const as = () => commandAs(options.runAs, { path, args, usual: {}, given: {}, own });
    const end = signal.aborted ? null : await run({ command: as, workingDirectory: fresh, deadline, signal, onOutput });
    if (end === null || signal.aborted) throw new Refusal("called-off", "the copy was cancelled");
    if (!end.ok) throw new Refusal(FAILED, `${what}: ${lastOutput(end)}`);
  };
  const beganMs = performance.now();
  // However large the server is: a copy that grows is waited for.
  const stopWatching = watchGrowth(fresh, (progress) => {
    deadline.beginAgain();
    onProgress(progress);
  });
  await step("clone_command", ["/bin/sh", "-c", command]).finally(stopWatching);
  if (isPrepared(fresh)) return;
  const copiedBytes = await sizeOf(fresh);
  let nextReport = new Deadline(0);
  // The copy no longer grows while its redo log is applied, but the program keeps saying how far it is.
  await step(
    "mariadb-backup --prepare",
    ["/usr/bin/env", "mariadb-backup", "--prepare", `--target-dir=${fresh}`],
    () => {
      deadline.beginAgain();
      if (!nextReport.isOver) return;
      nextReport = new Deadline(REPORT_EVERY_MS);
      onProgress({ copiedBytes, totalBytes: null, forMs: performance.now() - beganMs });
    },
  );
}

/** Throws if it is no backup at all. */
function isPrepared(fresh: string): boolean {
  const file = firstOf(fresh, ["mariadb_backup_checkpoints", "xtrabackup_checkpoints"]);
  if (file === null) {
    const remedy = "have mariadb-backup write to $INTERREX_TARGET_DIRECTORY";
    throw new Refusal(FAILED, `clone_command ended well and left no backup: ${remedy}`);
  }
  return /backup_type\s*=\s*log-applied/.test(readFileSync(file, "utf8"));
}

function firstOf(directory: string, names: readonly string[]): string | null {
  return names.map((name) => join(directory, name)).find((path) => existsSync(path)) ?? null;
}

/** The primary's log up to the backup: the last GTID of each server id. A backup itself has only the very last one. */
async function whereItBegins(control: Rebuilding, fresh: string): Promise<Gtid[]> {
  const file = firstOf(fresh, ["mariadb_backup_binlog_info", "xtrabackup_binlog_info"]);
  const text = file === null ? "" : (readFileSync(file, "utf8").trim().split(/\s+/)[2] ?? "");
  const end = lastOf(parseGtids(text));
  if (end === null)
    throw new Refusal(FAILED, "the backup does not say at which GTID it was made: use --binlog-info=on");
  const before = (await askPrimary(control)).filter(
    ({ server, sequence }) => server !== end.server && sequence < end.sequence,
  );
  return [...before, end];
}

/**
 * The log of the server that is copied. Throws a Refusal unless that is a primary: a replica that applies several
 * transactions at once can have more or less in its tables than the position says that the backup names.
 */
async function askPrimary({ upstreamTarget }: Rebuilding): Promise<Gtid[]> {
  const connection = new ServerConnection(upstreamTarget);
  try {
    const row = await connection.askOne(
      "SELECT @@global.gtid_binlog_state AS log, @@global.read_only AS read_only",
      ANSWER_MS,
    );
    if (Number(row["read_only"]) === 0) return parseGtids(String(row["log"]));
    throw new Refusal(FAILED, "the server to copy is a replica: only the primary's copies are whole");
  } finally {
    connection.discard();
  }
}

/** A backup has no binary log. */
async function tellStart(control: Rebuilding, start: readonly Gtid[]): Promise<void> {
  const state = start.map(gtidText).join();
  const end = lastOf(start);
  await ask(control, "RESET MASTER");
  await ask(control, `SET GLOBAL gtid_binlog_state = ${quoted(state)}`);
  await ask(control, `SET GLOBAL gtid_slave_pos = ${quoted(end ? gtidText(end) : "")}`);
}
