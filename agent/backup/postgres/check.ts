/**
 * The pgBackRest checks of `rex agent --check`: its repositories, its configuration, and the server's archive settings.
 */
import {
  about,
  judge,
  type Requirement,
  type Verdict,
  warning,
  well,
  type EngineCheck,
  type Fault,
} from "../../engine/requirements.ts";
import { KEPT_RESTORE_COMMAND } from "../../engine/postgres/files/configuration.ts";
import { operatorSetting } from "../../engine/postgres/files/operator-arguments.ts";
import type { PostgresOptions } from "../../engine/postgres/options.ts";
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
import type { Job } from "../../os/job.ts";

interface Facts {
  options: PostgresOptions;
  repository: Repository;
  info: Info | Error;
  /** The warnings that pgBackRest printed. */
  warnings: Set<string>;
  /**
   * The value of `archive-push-queue-max`. It is also null if pgBackRest cannot be run, which the first check reports.
   */
  queueMax: string | null;
  refusesAlways: boolean;
}

export const PGBACKREST: Requirement<Facts>[] = [
  {
    code: "pgbackrest-repository",
    line: "*",
    must: "each repository has a stanza of this cluster, whose newest backup is usable",
    judge({ info, repository, options }) {
      if (info instanceof Error)
        return about(
          "pgBackRest",
          warning(info.message, "install pgbackrest, and let the server's account read its files"),
        );
      return info.repos.map((state) => {
        const name = info.repos.length > 1 ? `pgBackRest's repo${state.repo}` : "pgBackRest";
        return about(name, judgeRepo(state, info, repository, clusterIn(options.dataDirectory)));
      });
    },
  },
  {
    code: "pgbackrest-configuration",
    line: "pgbackrest.conf",
    must: "pgBackRest does not warn of its configuration",
    judge: ({ warnings }) => (warnings.size === 0 ? [] : warning([...warnings].join("; "), "correct it")),
  },
  {
    code: "archive-push-queue-max",
    must: "pgBackRest drops no WAL",
    judge({ queueMax }) {
      const found = `pgBackRest drops WAL when ${queueMax} wait, and reports success: no recovery passes that gap`;
      return queueMax === null ? [] : warning(found, "remove it, unless a full disk would be worse");
    },
  },
  {
    code: "pgbackrest-settings",
    line: "* for pgBackRest",
    must: "`archive_mode` is `on`, and `archive_command` and `restore_command` are set and name `backup_stanza`",
    judge({ options, repository, refusesAlways }) {
      const [program, value] = [programOf(repository).join(" "), (name: string) => operatorSetting(options, name)];
      const verdicts: Verdict[] = [];
      const lacks = (name: string, harm: string, wanted: string) =>
        verdicts.push(about(name, warning(harm, `in postgresql.conf: ${name} = '${wanted}'`)));
      const mode = value("archive_mode") ?? "off";
      if (mode === "off" || refusesAlways) lacks("archive_mode", `it is ${mode}, so backups fail`, "on");
      if (!value("archive_command"))
        lacks("archive_command", "there is none, so backups fail", `${program} archive-push %p`);
      // A freeze empties `restore_command`, so the value that it has saved is read first.
      if ((value(KEPT_RESTORE_COMMAND) ?? value("restore_command")) === null) {
        const harm = "there is none, so a restored server gets only the WAL that the primary still has";
        lacks("restore_command", harm, `${program} archive-get %f %p`);
      }
      for (const name of ["archive_command", "restore_command"]) {
        const named = /--stanza[= ]["']?([\w.-]+)/.exec(value(name) ?? "")?.[1] ?? repository.stanza;
        const found = `it names the stanza ${named}, and backup_stanza ${repository.stanza}`;
        if (named !== repository.stanza) verdicts.push(about(name, warning(found, "correct one of them")));
      }
      return verdicts;
    },
  },
];

export async function checkPgbackrest(
  outer: Job,
  options: PostgresOptions,
  repository: Repository,
): Promise<EngineCheck[]> {
  const warnings = new Set<string>();
  const job: Job = { ...outer, warn: (text) => void warnings.add(text) };
  const isAlways = operatorSetting(options, "archive_mode") === "always";
  const [info, queueMax, modeCheck] = await Promise.all([
    readInfo(job, repository).catch((error: Error) => error),
    optionOf(job, repository, "archive-push", "archive-push-queue-max").catch(() => null),
    isAlways ? optionOf(job, repository, "backup", "archive-mode-check").catch(() => "false") : "false",
  ]);
  return judge(PGBACKREST, { options, repository, info, warnings, queueMax, refusesAlways: modeCheck !== "false" });
}

/** Explains why a repository cannot take a backup of `cluster`. Returns null if it can. */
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

function judgeRepo(state: RepoState, info: Info, repository: Repository, cluster: Cluster | null): Verdict {
  const fault = faultOf(state, repository, cluster);
  if (fault) return warning(fault.found, fault.remedy);
  const newest = info.backups.findLast(({ repo }) => repo === state.repo);
  if (!newest) return well(`stanza ${repository.stanza} holds no backup yet`);
  if (usableBackups(info, cluster).includes(newest)) return well(newest.label);
  if (!newest.isDamaged) return warning("all backups are of the cluster before stanza-upgrade", "take a backup");
  return warning(
    `${newest.label} has damaged pages`,
    "take a backup, which names the tables if they are still damaged",
  );
}
