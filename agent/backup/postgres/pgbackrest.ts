/**
 * Backs up to every pgBackRest repository, and restores from any of them. The repositories and their retention are set
 * in pgBackRest's own configuration.
 */
import { realpathSync } from "node:fs";
import { join } from "node:path";
import { pause } from "../../os/wait.ts";
import type { CompletedBackup, NativeBackupTool } from "../driver.ts";
import { Refusal } from "../../engine/refusal.ts";
import type { ServerConnection } from "../../engine/postgres/connection/connection.ts";
import { missingTablespacesError, describeRelationFiles } from "../../engine/postgres/probe/tables.ts";
import type { PostgresOptions } from "../../engine/postgres/options.ts";
import { checkPgbackrest, findRepoFault } from "./check.ts";
import {
  readClusterIdentity,
  readBackupContents,
  type PgbackrestInfo,
  isSameCluster,
  readPgbackrestOption,
  readInfo,
  type PgbackrestStanza,
  restoreStored,
  runPgbackrest,
  type PgbackrestBackup,
  usableBackups,
} from "./repository.ts";
import type { Job } from "../../os/job.ts";
import type { RestoreDestination } from "../../engine/restore.ts";

const COMMIT_TIMEOUT_MS = 5_000;

interface PgbackrestContext {
  job: Job;
  options: PostgresOptions;
  repository: PgbackrestStanza;
  server: ServerConnection;
}

export function pgbackrest(
  options: PostgresOptions,
  repository: PgbackrestStanza,
  server: ServerConnection,
): NativeBackupTool {
  return {
    backUp: (job) => backUp({ job, options, repository, server }),
    restore: (job, location) => restore({ job, options, repository, server }, location),
    check: (job) => checkPgbackrest(job, options, repository),
  };
}

export function passwordVariables({ passwordFile }: PostgresOptions): Record<string, string> {
  return passwordFile === null ? {} : { PGPASSFILE: passwordFile };
}

/** `tables` names the damaged tables. */
export function damagedPages(tables: string, consequence: string): Refusal {
  const remedy = "provision this member from one that is sound, after a switch if it is the primary";
  return new Refusal("damaged-pages", `this server has damaged pages in ${tables}. ${consequence}: ${remedy}`);
}

/**
 * Backs up to each repository. If one fails, the others still get their backups, but the job as a whole fails.
 * Spec: BACKUP-1
 */
async function backUp(context: PgbackrestContext): Promise<CompletedBackup> {
  const { job, options, repository } = context;
  const info = await readInfo(job, repository);
  const created: PgbackrestBackup[] = [];
  const failures: string[] = [];
  for (const state of info.repos) {
    try {
      const fault = findRepoFault(state, repository, readClusterIdentity(options.dataDirectory));
      if (fault) throw new Error(`${fault.found}: ${fault.remedy}`);
      created.push(await backUpTo(context, state.repo, info));
    } catch (error) {
      if (job.signal.aborted || error instanceof Refusal || info.repos.length === 1) throw error;
      failures.push(`repo${state.repo} has got no backup: ${(error as Error).message}`);
    }
  }
  if (created.length > 0) await commitAfter(context, created);
  const label = created.map((backup) => formatBackupName(backup, info)).join(", ");
  if (failures.length === 0) return { label, bytes: created[0]?.copiedBytes ?? null };
  throw new Error([...(label === "" ? [] : [`only ${label} was made`]), ...failures].join("; "));
}

/**
 * Commits an empty transaction after the backup. The range of recoverable times ends at a commit, so an idle server
 * would otherwise have no such range. pgBackRest records a backup's end only in whole seconds, so the commit waits for
 * the next second.
 */
async function commitAfter({ job, server }: PgbackrestContext, created: readonly PgbackrestBackup[]): Promise<void> {
  const waitMs = Math.max(...created.map(({ stopWallMs }) => stopWallMs)) + 1_001 - Date.now();
  await pause(Math.min(Math.max(waitMs, 0), 1_001), { signal: job.signal });
  // This fails on a replica, which is harmless.
  await server
    .clone()
    .queryOnce("SELECT pg_current_xact_id()", COMMIT_TIMEOUT_MS)
    .catch(() => {});
}

async function backUpTo(context: PgbackrestContext, repo: number, before: PgbackrestInfo): Promise<PgbackrestBackup> {
  const { job, options, repository, server } = context;
  const { dataDirectory, socketDirectory, port, user, database } = options;
  const connectionOptions = { path: dataDirectory, "socket-path": socketDirectory, port, user, database };
  const targetArgs = [
    `--repo=${repo}`,
    ...Object.entries(connectionOptions).map(([name, value]) => `--pg1-${name}=${value}`),
  ];
  const earlier = before.backups.filter((backup) => backup.repo === repo);
  // `--start-fast` avoids a spread checkpoint, for which a switch would have to wait. Old backups are expired only
  // after the new one is checked, so that a damaged backup cannot expire a good one.
  const backupArgs = [`--type=${chooseBackupType(earlier, context)}`, "--start-fast", "--no-expire-auto"];
  await runPgbackrest(job, repository, [...targetArgs, ...backupArgs, "backup"], passwordVariables(options));
  const created = (await readInfo(job, repository)).backups.findLast((backup) => backup.repo === repo);
  if (!created || earlier.some(({ label }) => label === created.label))
    throw new Error("pgBackRest has reported success, and does not list the backup: check the repository");
  if (created.isDamaged) {
    const { damagedFiles } = await readBackupContents(job, repository, created);
    const consequence = `${formatBackupName(created, before)} will not be restored, and nothing expires until a backup is sound`;
    throw damagedPages(await describeRelationFiles(damagedFiles, [server]), consequence);
  }
  await expire(context, repo).catch((error: Error) => {
    job.signal.throwIfAborted();
    job.warn(`the old backups in repo${repo} were not expired: ${error.message}`);
  });
  return created;
}

/**
 * Chooses a differential backup while the last full one is usable and recent enough, and otherwise a full one. By
 * default pgBackRest would make incremental backups for ever, and then no backup would expire.
 */
function chooseBackupType(
  earlier: readonly PgbackrestBackup[],
  { options, repository }: PgbackrestContext,
): "diff" | "full" {
  const full = earlier.findLast(({ type }) => type === "full");
  if (!full || full.isDamaged || !isSameCluster(full.cluster, readClusterIdentity(options.dataDirectory)))
    return "full";
  return Math.abs(Date.now() - full.startWallMs) < (repository.fullEveryMs ?? 0) ? "diff" : "full";
}

async function expire({ job, repository }: PgbackrestContext, repo: number): Promise<void> {
  if ((await readPgbackrestOption(job, repository, "backup", "expire-auto")) === "false") return;
  await runPgbackrest(job, repository, [`--repo=${repo}`, "expire"]);
}

/**
 * Restores the newest usable backup. If that fails, it tries the newest one of each other repository. Spec: BACKUP-3
 */
async function restore(context: PgbackrestContext, location: RestoreDestination): Promise<string> {
  const { job, options, repository } = context;
  const info = await readInfo(job, repository);
  const usable = usableBackups(info, readClusterIdentity(options.dataDirectory)).toReversed();
  const [newest, ...others] = usable.filter((backup) => backup === usable.find(({ repo }) => repo === backup.repo));
  if (!newest)
    throw new Error(`pgBackRest's stanza ${repository.stanza} holds no backup${explainNoBackup(info)}: make one`);
  for (const { repo, fault } of info.repos) if (fault !== null) job.warn(`repo${repo} cannot be used: ${fault}`);
  const skipped = info.backups.findLast(({ isDamaged, stopWallMs }) => isDamaged && stopWallMs >= newest.stopWallMs);
  if (skipped) job.warn(`${formatBackupName(skipped, info)} has damaged pages, so an older backup is restored`);
  for (let backup = newest; ;) {
    try {
      await restoreOne(context, backup, location);
      return formatBackupName(backup, info);
    } catch (error) {
      const next = others.shift();
      if (!next || job.signal.aborted) throw error;
      job.warn(`${formatBackupName(backup, info)} was not restored: ${(error as Error).message}`);
      await job.run([
        "find",
        location.directory,
        ...(location.tablespaces?.values() ?? []),
        "-mindepth",
        "1",
        "-delete",
      ]);
      backup = next;
    }
  }
}

async function restoreOne(
  context: PgbackrestContext,
  backup: PgbackrestBackup,
  location: RestoreDestination,
): Promise<void> {
  const { job, options, repository } = context;
  const mapping = [...(location.tablespaces ?? [])];
  const tablespacesInBackup =
    mapping.length === 0 ? [] : (await readBackupContents(job, repository, backup)).tablespaces;
  const missing = mapping.filter(([oid]) => !tablespacesInBackup.some((each) => each.oid === oid));
  if (missing.length > 0)
    throw missingTablespacesError(missing.map(([oid]) => realpathSync(join(options.dataDirectory, "pg_tblspc", oid))));
  // With `--type=none` pgBackRest writes no recovery settings. The agent writes them.
  const args = ["--type=none", ...mapping.map(([oid, path]) => `--tablespace-map=${oid}=${path}`)];
  await restoreStored(job, repository, { backup, directory: location.directory, words: args });
}

function explainNoBackup({ repos, backups }: PgbackrestInfo): string {
  const reasons = [
    ...repos.flatMap(({ repo, fault }) => (fault === null ? [] : [`repo${repo}: ${fault}`])),
    ...backups.slice(-1).map(({ label, isDamaged }) => {
      return `${label} ${isDamaged ? "has damaged pages" : "is from before a major upgrade, or of another cluster"}`;
    }),
  ];
  return reasons.length === 0 ? "" : ` that can be restored (${reasons.join("; ")})`;
}

function formatBackupName({ label, repo }: PgbackrestBackup, { repos }: PgbackrestInfo): string {
  return repos.length > 1 ? `${label} in repo${repo}` : label;
}
