/**
 * Backs up to every pgBackRest repository, and restores from any of them. The repositories and their retention are set
 * in pgBackRest's own configuration.
 */
import { realpathSync } from "node:fs";
import { join } from "node:path";
import { pause } from "../../os/wait.ts";
import type { MadeBackup, Tool } from "../driver.ts";
import { Refusal } from "../../engine/refusal.ts";
import type { ServerConnection } from "../../engine/postgres/connection/connection.ts";
import { lacksTablespaces, tablesOfFiles } from "../../engine/postgres/probe/tables.ts";
import type { PostgresOptions } from "../../engine/postgres/options.ts";
import { checkPgbackrest, faultOf } from "./check.ts";
import {
  clusterIn,
  contentsOf,
  type Info,
  isSameCluster,
  optionOf,
  readInfo,
  type Repository,
  restoreStored,
  runPgbackrest,
  type StoredBackup,
  usableBackups,
} from "./repository.ts";
import type { Job } from "../../os/job.ts";
import type { RestorePlace } from "../../engine/restore.ts";

const COMMIT_TIMEOUT_MS = 5_000;

interface Context {
  job: Job;
  options: PostgresOptions;
  repository: Repository;
  server: ServerConnection;
}

export function pgbackrest(options: PostgresOptions, repository: Repository, server: ServerConnection): Tool {
  return {
    backUp: (job) => backUp({ job, options, repository, server }),
    restore: (job, place) => restore({ job, options, repository, server }, place),
    check: (job) => checkPgbackrest(job, options, repository),
  };
}

export function passwordVariables({ passwordFile }: PostgresOptions): Record<string, string> {
  return passwordFile === null ? {} : { PGPASSFILE: passwordFile };
}

/** `tables` names the damaged tables. */
export function damagedPages(where: string, consequence: string): Refusal {
  const remedy = "provision this member from one that is sound, after a switch if it is the primary";
  return new Refusal("damaged-pages", `this server has damaged pages in ${where}. ${consequence}: ${remedy}`);
}

/**
 * Backs up to each repository. If one fails, the others still get their backups, but the job as a whole fails.
 * Spec: BACKUP-1
 */
async function backUp(context: Context): Promise<MadeBackup> {
  const { job, options, repository } = context;
  const info = await readInfo(job, repository);
  const made: StoredBackup[] = [];
  const failures: string[] = [];
  for (const state of info.repos) {
    try {
      const fault = faultOf(state, repository, clusterIn(options.dataDirectory));
      if (fault) throw new Error(`${fault.found}: ${fault.remedy}`);
      made.push(await backUpTo(context, state.repo, info));
    } catch (error) {
      if (job.signal.aborted || error instanceof Refusal || info.repos.length === 1) throw error;
      failures.push(`repo${state.repo} has got no backup: ${(error as Error).message}`);
    }
  }
  if (made.length > 0) await commitAfter(context, made);
  const label = made.map((backup) => nameOf(backup, info)).join(", ");
  if (failures.length === 0) return { label, bytes: made[0]?.copiedBytes ?? null };
  throw new Error([...(label === "" ? [] : [`only ${label} was made`]), ...failures].join("; "));
}

/**
 * Commits an empty transaction after the backup. A recovery window ends at a commit, so an idle server would otherwise
 * have none. It first waits for the next second, because pgBackRest records a backup's end only in whole seconds.
 */
async function commitAfter({ job, server }: Context, made: readonly StoredBackup[]): Promise<void> {
  const waitMs = Math.max(...made.map(({ stopWallMs }) => stopWallMs)) + 1_001 - Date.now();
  await pause(Math.min(Math.max(waitMs, 0), 1_001), { signal: job.signal });
  // This fails on a replica, which is harmless.
  await server
    .another()
    .askOnce("SELECT pg_current_xact_id()", COMMIT_TIMEOUT_MS)
    .catch(() => {});
}

async function backUpTo(context: Context, repo: number, before: Info): Promise<StoredBackup> {
  const { job, options, repository, server } = context;
  const { dataDirectory, socketDirectory, port, user, database } = options;
  const own = { path: dataDirectory, "socket-path": socketDirectory, port, user, database };
  const place = [`--repo=${repo}`, ...Object.entries(own).map(([name, value]) => `--pg1-${name}=${value}`)];
  const earlier = before.backups.filter((backup) => backup.repo === repo);
  // The checkpoint is fast, because a switch would have to wait for a spread one. Expiry is postponed, because a
  // damaged backup would expire a good one.
  const how = [`--type=${typeAfter(earlier, context)}`, "--start-fast", "--no-expire-auto"];
  await runPgbackrest(job, repository, [...place, ...how, "backup"], passwordVariables(options));
  const made = (await readInfo(job, repository)).backups.findLast((backup) => backup.repo === repo);
  if (!made || earlier.some(({ label }) => label === made.label))
    throw new Error("pgBackRest has reported success, and does not list the backup: check the repository");
  if (made.isDamaged) {
    const { damagedFiles } = await contentsOf(job, repository, made);
    const consequence = `${nameOf(made, before)} will not be restored, and nothing expires until a backup is sound`;
    throw damagedPages(await tablesOfFiles(damagedFiles, [server]), consequence);
  }
  await expire(context, repo).catch((error: Error) => {
    job.signal.throwIfAborted();
    job.warn(`the old backups in repo${repo} were not expired: ${error.message}`);
  });
  return made;
}

/** Chooses the backup type. By default pgBackRest makes incremental backups for ever, and then none expires. */
function typeAfter(earlier: readonly StoredBackup[], { options, repository }: Context): "diff" | "full" {
  const full = earlier.findLast(({ type }) => type === "full");
  if (!full || full.isDamaged || !isSameCluster(full.cluster, clusterIn(options.dataDirectory))) return "full";
  return Math.abs(Date.now() - full.startWallMs) < (repository.fullEveryMs ?? 0) ? "diff" : "full";
}

async function expire({ job, repository }: Context, repo: number): Promise<void> {
  if ((await optionOf(job, repository, "backup", "expire-auto")) === "false") return;
  await runPgbackrest(job, repository, [`--repo=${repo}`, "expire"]);
}

/**
 * Restores the newest usable backup. If that fails, it tries the newest one of each other repository. Spec: BACKUP-3
 */
async function restore(context: Context, place: RestorePlace): Promise<string> {
  const { job, options, repository } = context;
  const info = await readInfo(job, repository);
  const usable = usableBackups(info, clusterIn(options.dataDirectory)).toReversed();
  const [newest, ...others] = usable.filter((backup) => backup === usable.find(({ repo }) => repo === backup.repo));
  if (!newest) throw new Error(`pgBackRest's stanza ${repository.stanza} holds no backup${whyNone(info)}: make one`);
  for (const { repo, fault } of info.repos) if (fault !== null) job.warn(`repo${repo} cannot be used: ${fault}`);
  const passed = info.backups.findLast(({ isDamaged, stopWallMs }) => isDamaged && stopWallMs >= newest.stopWallMs);
  if (passed) job.warn(`${nameOf(passed, info)} has damaged pages, so an older backup is restored`);
  for (let backup = newest; ;) {
    try {
      await restoreOne(context, backup, place);
      return nameOf(backup, info);
    } catch (error) {
      const next = others.shift();
      if (!next || job.signal.aborted) throw error;
      job.warn(`${nameOf(backup, info)} was not restored: ${(error as Error).message}`);
      await job.run(["find", place.directory, ...(place.tablespaces?.values() ?? []), "-mindepth", "1", "-delete"]);
      backup = next;
    }
  }
}

async function restoreOne(context: Context, backup: StoredBackup, place: RestorePlace): Promise<void> {
  const { job, options, repository } = context;
  const mapping = [...(place.tablespaces ?? [])];
  const held = mapping.length === 0 ? [] : (await contentsOf(job, repository, backup)).tablespaces;
  const lacking = mapping.filter(([oid]) => !held.some((each) => each.oid === oid));
  if (lacking.length > 0)
    throw lacksTablespaces(lacking.map(([oid]) => realpathSync(join(options.dataDirectory, "pg_tblspc", oid))));
  // With `--type=none` pgBackRest writes no recovery settings. The agent writes them.
  const words = ["--type=none", ...mapping.map(([oid, path]) => `--tablespace-map=${oid}=${path}`)];
  await restoreStored(job, repository, { backup, directory: place.directory, words });
}

function whyNone({ repos, backups }: Info): string {
  const reasons = [
    ...repos.flatMap(({ repo, fault }) => (fault === null ? [] : [`repo${repo}: ${fault}`])),
    ...backups.slice(-1).map(({ label, isDamaged }) => {
      return `${label} ${isDamaged ? "has damaged pages" : "is from before a major upgrade, or of another cluster"}`;
    }),
  ];
  return reasons.length === 0 ? "" : ` that can be restored (${reasons.join("; ")})`;
}

function nameOf({ label, repo }: StoredBackup, { repos }: Info): string {
  return repos.length > 1 ? `${label} in repo${repo}` : label;
}
