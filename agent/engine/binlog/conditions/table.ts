/**
 * The conditions that MariaDB and MySQL share, and the types of their inputs and repair actions. A condition is a
 * requirement on the server that the agent checks continuously, and restores if it can.
 */
import type { ProblemCode } from "#shared/domain/problems/meanings.ts";
import type { Endpoint } from "#shared/domain/messages.ts";
import type { Condition, ConditionTable } from "../../conditions.ts";
import { hasValue, type Row } from "../connection/connection.ts";
import type { Control } from "../control.ts";
import type { BinlogOptions } from "../options.ts";
import type { Metadata } from "../server/metadata.ts";
import { type BinlogEngine, listRequiredSettings } from "../settings.ts";
import { listFilters } from "../replication/filters.ts";
import type { SemiSyncStatus, SemiSyncVariables } from "../replication/semi-sync.ts";

/** The state that every probe reads. */
export interface ProbeSample {
  /** The columns of `Dialect.columns`. */
  settings: Row;
  /** Empty unless the dataservice is synchronous. */
  syncVariables: SemiSyncVariables;
  /** The semi-synchronous status variables; null unless commits are set to wait. */
  semiSync: SemiSyncStatus | null;
  /** For how long fewer semi-synchronous replicas have been connected than a commit needs. */
  tooFewMs: number;
  /** How many commits have ended without an acknowledgement, and are not known to be on a replica yet. */
  unacknowledged: number;
  metadata: Metadata;
}

/** The state that is read only every few seconds. */
export interface PeriodicSample {
  /** The values of the global variables that `ConditionSet.variables` names. */
  settings: Row;
  syncVariables: SemiSyncVariables;
  /** The row of `SHOW REPLICA STATUS`; undefined if the server has no upstream. */
  replica: Row | undefined;
  /** `binlog_do_db` and `binlog_ignore_db`; null while the binary log is locked. */
  logFilters: Row | null;
  /** The log directories that are on tmpfs or ramfs. Empty if the data directory is in memory too. */
  volatile: string[];
  /** The replicas that are not members and may be acknowledging commits; null if only members acknowledge. */
  strangers: string[] | null;
  options: BinlogOptions;
}

export interface RestoreActions {
  /** Runs `work` as a task of the engine. Rejects if it fails. */
  run: (work: (control: Control) => Promise<void>) => Promise<void>;
  /** Restarts a replica's stream, with the account that the upstream provides for it. */
  follow: (control: Control, upstream: Endpoint) => Promise<void>;
  /** Commits a transaction that changes nothing. It does not wait in the engine's task queue. */
  wake: () => Promise<void>;
}

export type ProbeCondition = Condition<ProbeSample, RestoreActions>;
export type PeriodicCondition = Condition<PeriodicSample, RestoreActions>;

export interface ConditionSet extends ConditionTable<ProbeSample, PeriodicSample, RestoreActions> {
  /** The global variables that the `periodic` conditions need. */
  variables: readonly string[];
}

/**
 * Turns the settings of `settings.ts` that protect a guarantee into conditions. Also returns the variables that these
 * and the synchronous conditions need.
 */
export function watchedSettings(engine: BinlogEngine): { rows: PeriodicCondition[]; variables: string[] } {
  const watched = listRequiredSettings(engine).filter(({ guarantees }) => guarantees);
  const rows = watched.map(({ name, wanted, harm, guarantees = [], remedy }): PeriodicCondition => ({
    // A test checks that each of these has a meaning.
    code: name.replaceAll("_", "-") as ProblemCode,
    line: name,
    guarantees,
    must: `\`${name}\` is ${wanted}. Otherwise ${harm}.`,
    evaluate: ({ settings }) =>
      hasValue(settings[name], wanted)
        ? null
        : {
            found: `${name} is ${String(settings[name])}, not ${wanted}`,
            remedy: remedy ?? `Run \`SET GLOBAL ${name} = ${wanted}\` there.`,
          },
  }));
  return { rows, variables: [...watched.map(({ name }) => name), "sync_relay_log"] };
}

export const LOG_ON_DISK: PeriodicCondition = {
  code: "log-in-memory",
  guarantees: ["G2", "G5"],
  must: "The binary log and the relay log are not located on a tmpfs.",
  evaluate: ({ volatile }) =>
    volatile.length === 0
      ? null
      : {
          found: `a reboot empties ${volatile.join(" and ")}, where its binary log or relay log is located`,
          remedy: "Stop the server, move these files to a disk, and change log_bin or relay_log in its option file.",
        },
};

/**
 * Warns about replication filters. Positions do not show what a filter has left out, so members with different data
 * would count as equal.
 */
export const NO_FILTERS: PeriodicCondition = {
  code: "replication-filters",
  line: "replication filters",
  guarantees: ["G2", "G5"],
  must: "No filter leaves anything out of the binary log, or out of what a replica applies.",
  evaluate: ({ settings, replica, logFilters }) => {
    const all = listFilters({ ...logFilters, ...settings, ...replica });
    if (all.length === 0) return null;
    return {
      found: `a failover loses what its filters leave out (${[...new Set(all)].join(", ")})`,
      remedy: "Remove them from the server and from its option files, and provision the members that lack data.",
      // This only warns, because some filters are intentional, and none prevents a failover.
      isWarning: true,
    };
  },
};
