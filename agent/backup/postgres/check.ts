/**
 * The pgBackRest checks of `rex agent --check`: its repositories, its configuration, and the server's archive settings.
 */
import {
  withSubject,
  evaluateRequirements,
  type Requirement,
  type CheckFinding,
  warning,
  passing,
  type EngineCheck,
  type ProblemWithRemedy,
} from "../../engine/requirements.ts";
import { KEPT_RESTORE_COMMAND } from "../../engine/postgres/files/configuration.ts";
import { operatorSetting } from "../../engine/postgres/files/operator-arguments.ts";
import type { PostgresOptions } from "../../engine/postgres/options.ts";
import {
  type ClusterIdentity,
  readClusterIdentity,
  type PgbackrestInfo,
  isSameCluster,
  readPgbackrestOption,
  pgbackrestCommand,
  readInfo,
  type PgbackrestStanza,
  type RepoState,
  usableBackups,
} from "./repository.ts";
import type { Job } from "../../os/job.ts";

interface PgbackrestFacts {
  options: PostgresOptions;
  repository: PgbackrestStanza;
  info: PgbackrestInfo | Error;
  /** The warnings that pgBackRest printed. */
  warnings: Set<string>;
  /**
   * The value of `archive-push-queue-max`. It is also null if pgBackRest cannot be run, which the first check reports.
   */
  queueMax: string | null;
  rejectsArchiveModeAlways: boolean;
}

export const PGBACKREST_REQUIREMENTS: Requirement<PgbackrestFacts>[] = [
  {
    code: "pgbackrest-repository",
    line: "*",
    must: "each repository has a stanza of this cluster, whose newest backup is usable",
    evaluate({ info, repository, options }) {
      if (info instanceof Error)
        return withSubject(
          "pgBackRest",
          warning(info.message, "install pgbackrest, and let the server's account read its files"),
        );
      return info.repos.map((state) => {
        const name = info.repos.length > 1 ? `pgBackRest's repo${state.repo}` : "pgBackRest";
        return withSubject(name, checkRepo(state, info, repository, readClusterIdentity(options.dataDirectory)));
      });
    },
  },
  {
    code: "pgbackrest-configuration",
    line: "pgbackrest.conf",
    must: "pgBackRest does not warn of its configuration",
    evaluate: ({ warnings }) => (warnings.size === 0 ? [] : warning([...warnings].join("; "), "correct it")),
  },
  {
    code: "archive-push-queue-max",
    must: "pgBackRest drops no WAL",
    evaluate({ queueMax }) {
      const problem = `pgBackRest drops WAL when ${queueMax} wait, and reports success: no recovery passes that gap`;
      return queueMax === null ? [] : warning(problem, "remove it, unless a full disk would be worse");
    },
  },
  {
    code: "pgbackrest-settings",
    line: "* for pgBackRest",
    must: "`archive_mode` is `on`, and `archive_command` and `restore_command` are set and name `backup_stanza`",
    evaluate({ options, repository, rejectsArchiveModeAlways }) {
      const [program, value] = [
        pgbackrestCommand(repository).join(" "),
        (name: string) => operatorSetting(options, name),
      ];
      const verdicts: CheckFinding[] = [];
      const warnMissing = (name: string, consequence: string, wanted: string) =>
        verdicts.push(withSubject(name, warning(consequence, `in postgresql.conf: ${name} = '${wanted}'`)));
      const mode = value("archive_mode") ?? "off";
      if (mode === "off" || rejectsArchiveModeAlways)
        warnMissing("archive_mode", `it is ${mode}, so backups fail`, "on");
      if (!value("archive_command"))
        warnMissing("archive_command", "there is none, so backups fail", `${program} archive-push %p`);
      // While a replica is frozen for an election, the agent empties `restore_command` and saves its value in
      // KEPT_RESTORE_COMMAND. So that setting is read first.
      if ((value(KEPT_RESTORE_COMMAND) ?? value("restore_command")) === null) {
        const consequence = "there is none, so a restored server gets only the WAL that the primary still has";
        warnMissing("restore_command", consequence, `${program} archive-get %f %p`);
      }
      for (const name of ["archive_command", "restore_command"]) {
        const namedStanza = /--stanza[= ]["']?([\w.-]+)/.exec(value(name) ?? "")?.[1] ?? repository.stanza;
        const problem = `it names the stanza ${namedStanza}, and backup_stanza ${repository.stanza}`;
        if (namedStanza !== repository.stanza)
          verdicts.push(withSubject(name, warning(problem, "correct one of them")));
      }
      return verdicts;
    },
  },
];

export async function checkPgbackrest(
  outerJob: Job,
  options: PostgresOptions,
  repository: PgbackrestStanza,
): Promise<EngineCheck[]> {
  const warnings = new Set<string>();
  const job: Job = { ...outerJob, warn: (text) => void warnings.add(text) };
  const isAlways = operatorSetting(options, "archive_mode") === "always";
  const [info, queueMax, modeCheck] = await Promise.all([
    readInfo(job, repository).catch((error: Error) => error),
    readPgbackrestOption(job, repository, "archive-push", "archive-push-queue-max").catch(() => null),
    isAlways ? readPgbackrestOption(job, repository, "backup", "archive-mode-check").catch(() => "false") : "false",
  ]);
  return evaluateRequirements(PGBACKREST_REQUIREMENTS, {
    options,
    repository,
    info,
    warnings,
    queueMax,
    rejectsArchiveModeAlways: modeCheck !== "false",
  });
}

/** Explains why a repository cannot take a backup of `cluster`. Returns null if it can. */
export function findRepoFault(
  state: RepoState,
  repository: PgbackrestStanza,
  cluster: ClusterIdentity | null,
): ProblemWithRemedy | null {
  const stanza = `stanza ${repository.stanza}`;
  const runOnPrimary = `on the primary, as the server's account and not as root: ${pgbackrestCommand(repository).join(" ")}`;
  if (state.fault !== null) {
    const remedy = state.isStanzaMissing
      ? `${runOnPrimary} stanza-create`
      : `let the server's account reach repo${state.repo}`;
    return { found: `${stanza}: ${state.fault}`, remedy };
  }
  if (cluster === null || state.cluster === null || isSameCluster(state.cluster, cluster)) return null;
  const consequence = "so no WAL is archived, and its backups do not count";
  if (Number(state.cluster.version) < Number(cluster.version)) {
    const problem = `${stanza} is of PostgreSQL ${state.cluster.version} and this server of ${cluster.version}, ${consequence}`;
    return { found: problem, remedy: `correct pg1-path, and ${runOnPrimary} stanza-upgrade` };
  }
  return {
    found: `${stanza} is of another cluster (${state.cluster.systemId}, PostgreSQL ${state.cluster.version}), ${consequence}`,
    remedy: `give each dataservice a stanza of its own. If this cluster has replaced that one, ${runOnPrimary} stanza-upgrade`,
  };
}

function checkRepo(
  state: RepoState,
  info: PgbackrestInfo,
  repository: PgbackrestStanza,
  cluster: ClusterIdentity | null,
): CheckFinding {
  const fault = findRepoFault(state, repository, cluster);
  if (fault) return warning(fault.found, fault.remedy);
  const newest = info.backups.findLast(({ repo }) => repo === state.repo);
  if (!newest) return passing(`stanza ${repository.stanza} holds no backup yet`);
  if (usableBackups(info, cluster).includes(newest)) return passing(newest.label);
  if (!newest.isDamaged) return warning("all backups are of the cluster before stanza-upgrade", "take a backup");
  return warning(
    `${newest.label} has damaged pages`,
    "take a backup, which names the tables if they are still damaged",
  );
}
