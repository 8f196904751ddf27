/** What `rex agent --check` says of pgBackRest: its repositories, its configuration, and the server's settings for it. */
import type { Job } from "../../backup-driver.ts";
import { warning, well } from "../../check-result.ts";
import type { EngineCheck, Fault } from "../../engine.ts";
import { KEPT_RESTORE_COMMAND } from "../files/configuration.ts";
import { operatorSetting } from "../files/operator-arguments.ts";
import type { PostgresOptions } from "../options.ts";
import {
  type Cluster,
  clusterIn,
  type Info,
  isSameCluster,
  optionOf,
  programOf,
  readInfo,
  type Repository,
  type RepoState,
  usableBackups,
} from "./repository.ts";

const NAME = "pgBackRest";

export async function checkPgbackrest(
  outer: Job,
  options: PostgresOptions,
  repository: Repository,
): Promise<EngineCheck[]> {
  const warnings = new Set<string>();
  const job: Job = { ...outer, warn: (text) => void warnings.add(text) };
  const cluster = clusterIn(options.dataDirectory);
  const [repos, dangers] = await Promise.all([
    readInfo(job, repository).then(
      (info) => info.repos.map((state) => checkRepo(state, info, repository, cluster)),
      ({ message }: Error) => [
        warning(NAME, message, "install pgbackrest, and let the server's account read its files"),
      ],
    ),
    // If the program does not run, the line above says so.
    checkOptions(job, options, repository).catch(() => []),
  ]);
  const said = warnings.size === 0 ? [] : [warning("pgbackrest.conf", [...warnings].join("; "), "correct it")];
  return [...repos, ...said, ...dangers, ...checkArchive(options, programOf(repository).join(" "), repository.stanza)];
}

/** Why a repository takes no backup of `cluster`; null if it does. */
export function faultOf(state: RepoState, repository: Repository, cluster: Cluster | null): Fault | null {
  const stanza = `stanza ${repository.stanza}`;
  const type = `on the primary, as the server's account and not as root: ${programOf(repository).join(" ")}`;
  if (state.fault !== null) {
    const remedy = state.lacksStanza ? `${type} stanza-create` : `let the server's account reach repo${state.repo}`;
    return { found: `${stanza}: ${state.fault}`, remedy };
  }
  if (cluster === null || state.cluster === null || isSameCluster(state.cluster, cluster)) return null;
  const harm = "so no WAL is archived, and its backups do not count";
  if (Number(state.cluster.version) < Number(cluster.version)) {
    const found = `${stanza} is of PostgreSQL ${state.cluster.version} and this server of ${cluster.version}, ${harm}`;
    return { found, remedy: `correct pg1-path, and ${type} stanza-upgrade` };
  }
  return {
    found: `${stanza} is of another cluster (${state.cluster.systemId}, PostgreSQL ${state.cluster.version}), ${harm}`,
    remedy: `give each dataservice a stanza of its own. If this cluster has replaced that one, ${type} stanza-upgrade`,
  };
}

function checkRepo(state: RepoState, info: Info, repository: Repository, cluster: Cluster | null): EngineCheck {
  const name = info.repos.length > 1 ? `${NAME}'s repo${state.repo}` : NAME;
  const fault = faultOf(state, repository, cluster);
  if (fault) return warning(name, fault.found, fault.remedy);
  const isHere = ({ repo }: { repo: number }) => repo === state.repo;
  const newest = info.backups.findLast(isHere);
  if (!newest) return well(name, `stanza ${repository.stanza} holds no backup yet`);
  if (usableBackups(info, cluster).includes(newest)) return well(name, newest.label);
  if (!newest.isDamaged) return warning(name, "all backups are of the cluster before stanza-upgrade", "make a backup");
  return warning(
    name,
    `${newest.label} has damaged pages`,
    "make a backup, which names the tables if they are still damaged",
  );
}

async function checkOptions(job: Job, options: PostgresOptions, repository: Repository): Promise<EngineCheck[]> {
  const checks: EngineCheck[] = [];
  const limit = await optionOf(job, repository, "archive-push", "archive-push-queue-max");
  if (limit !== null) {
    const found = `pgBackRest drops WAL when ${limit} wait, and reports success: no recovery passes that gap`;
    checks.push(warning("archive-push-queue-max", found, "remove it, unless a full disk would be worse"));
  }
  const isAlways = operatorSetting(options, "archive_mode") === "always";
  if (isAlways && (await optionOf(job, repository, "backup", "archive-mode-check")) !== "false") {
    const remedy = "in postgresql.conf: archive_mode = 'on'";
    checks.push(warning(`archive_mode for ${NAME}`, "it is always, so backups fail", remedy));
  }
  return checks;
}

function checkArchive(options: PostgresOptions, program: string, stanza: string): EngineCheck[] {
  const value = (name: string) => operatorSetting(options, name);
  const lacks = (name: string, harm: string, wanted: string) =>
    warning(`${name} for pgBackRest`, harm, `in postgresql.conf: ${name} = '${wanted}'`);
  const checks: EngineCheck[] = [];
  if ((value("archive_mode") ?? "off") === "off")
    checks.push(lacks("archive_mode", "it is off, so backups fail", "on"));
  if (!value("archive_command"))
    checks.push(lacks("archive_command", "there is none, so backups fail", `${program} archive-push %p`));
  // A freeze leaves it empty.
  if ((value(KEPT_RESTORE_COMMAND) ?? value("restore_command")) === null) {
    const harm = "there is none, so a restored server gets only the WAL that the primary still has";
    checks.push(lacks("restore_command", harm, `${program} archive-get %f %p`));
  }
  for (const name of ["archive_command", "restore_command"]) {
    const named = /--stanza[= ]["']?([\w.-]+)/.exec(value(name) ?? "")?.[1] ?? stanza;
    if (named !== stanza)
      checks.push(
        warning(
          `${name} for pgBackRest`,
          `it names the stanza ${named}, and backup_stanza ${stanza}`,
          "correct one of them",
        ),
      );
  }
  return checks;
}
