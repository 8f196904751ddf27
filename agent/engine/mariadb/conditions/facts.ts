/** What the conditions of MariaDB and MySQL are judged from, and what restores them. */
import type { Endpoint } from "#shared/domain/messages.ts";
import type { Condition, ConditionTable } from "../../conditions.ts";
import type { Row } from "../connection/connection.ts";
import type { Control } from "../control.ts";
import type { MariadbOptions } from "../options.ts";

export type Ask = (sql: string) => Promise<Row[]>;

/** What each probe reads. */
export interface Look {
  /** The columns of `Dialect.columns`. */
  settings: Row;
  /** The status variables `Rpl_semi_sync_master_*` without that prefix; null unless commits are set to wait. */
  semiSync: Readonly<Record<string, string>> | null;
  /** How many commits have ended without an acknowledgement, and are not known to be on a replica yet. */
  unacknowledged: number;
}

/** What is read every few seconds. */
export interface Survey {
  /** The global variables of `Table.variables`. */
  settings: Row;
  /** The state of its replication; undefined if it has no upstream. */
  replica: Row | undefined;
  /** `binlog_do_db` and `binlog_ignore_db`. */
  logFilters: Row;
  /** The directories of logs that lie in memory, while the data does not. */
  volatile: string[];
  /** The replicas that may be acknowledging commits without being members; null if nobody does. */
  strangers: string[] | null;
  options: MariadbOptions;
}

export interface Means {
  /** Runs `work` as a task of the engine. Rejects if it fails. */
  run: (work: (control: Control) => Promise<void>) => Promise<void>;
  /** Has a replica stream again, with the account that its upstream has for it. */
  follow: (control: Control, upstream: Endpoint) => Promise<void>;
  /** Writes a transaction that changes nothing, beside the tasks. */
  wake: () => Promise<void>;
}

export type Often = Condition<Look, Means>;
export type Seldom = Condition<Survey, Means>;

export interface Table extends ConditionTable<Look, Survey, Means> {
  /** The global variables that the rows of `seldom` need. */
  variables: readonly string[];
}
