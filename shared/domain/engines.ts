/**
 * What the coordinator and agents know about each engine. The drivers are in `agent/engine/registry.ts`.
 *
 * This file holds only data, because the guardian needs the programs' names and must stay small.
 */
import type { EngineName } from "./position.ts";

export interface EngineFacts {
  title: string;
  /** The names of the server's executables. A fence looks for processes with these names. */
  programs: readonly string[];
  /** The wire protocol of the engine's clients. */
  protocol: "postgres" | "mysql";
  /** The account with which the agent logs in by default. */
  superuser: string;
  /** What administrators call the replicated log and its location, for messages. */
  log: string;
  logDirectory: string;
  /** The maximum number of replicas that a commit can wait for with synchronous durability. */
  maxAcknowledgements: number;
  /** Whether a replica can be the source of a clone. That requires the copy to record its exact position. */
  canCopyReplica: boolean;
  /** The line that a host's agent.toml needs before its server can be rebuilt, for messages. */
  rebuildSetting: string;
}

export const ENGINES: Readonly<Record<EngineName, EngineFacts>> = {
  postgres: {
    title: "PostgreSQL",
    programs: ["postgres", "postmaster", "edb-postgres"],
    protocol: "postgres",
    superuser: "postgres",
    log: "WAL",
    logDirectory: "pg_wal",
    maxAcknowledgements: Infinity,
    canCopyReplica: true,
    rebuildSetting: 'rebuild = "rewind" or "clone"',
  },
  // `canCopyReplica` is false, because a backup of a replica that applies transactions in parallel does not record its
  // exact position.
  mariadb: {
    title: "MariaDB",
    programs: ["mariadbd", "mysqld"],
    protocol: "mysql",
    superuser: "root",
    log: "binary log",
    logDirectory: "the binary log",
    maxAcknowledgements: 1,
    canCopyReplica: false,
    rebuildSetting: 'rebuild = "clone"',
  },
  mysql: {
    title: "MySQL",
    programs: ["mysqld"],
    protocol: "mysql",
    superuser: "root",
    log: "binary log",
    logDirectory: "the binary log",
    maxAcknowledgements: Infinity,
    canCopyReplica: false,
    rebuildSetting: 'rebuild = "clone"',
  },
};

/**
 * The PostgreSQL settings that must not be lower on a standby than on its primary, or the standby stops replaying WAL.
 */
export const NOT_LOWER_ON_STANDBYS: readonly string[] = [
  "max_connections",
  "max_worker_processes",
  "max_wal_senders",
  "max_prepared_transactions",
  "max_locks_per_transaction",
];

/** The code with which an agent refuses to start the server until an operator has acted. Retrying does not help. */
export const START_REFUSED = "start-refused";

/** The code with which an agent reports a cluster that `pg_upgrade` has left half-done. */
export const UPGRADE_UNFINISHED = "upgrade-unfinished";

/**
 * Appears in the `names` of the problem `not-streaming` if the upstream cannot send its binary log from the replica's
 * position.
 */
export const POSITION_REFUSED = "position-refused";
