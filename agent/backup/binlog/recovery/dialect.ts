/** What MariaDB and MySQL do differently in a recovery to a time. */
import type { RecoveryWork } from "../../recovery/driver.ts";
import type { Option } from "../../../engine/binlog/server/needed-options.ts";

export interface RecoveryDialect {
  engine: "mariadb" | "mysql";
  programs: { server: string; client: string; dump: string };
  /** The unit of the times in the binary log; 0 where they are exact. */
  precisionMs: number;
  /** The server's memory besides its buffer pool. */
  baseBytes: number;
  /** The option for the size of the redo log. */
  redoOption: string;
  /** What the server must not do, and what the replay needs. */
  options: readonly Option[];
  clientOptions: readonly Option[];
  /** Those that the host's server has outside its option files. */
  persisted?: (dataDirectory: string) => Record<string, string>;
  /** Makes an unpacked backup ready for a start. Returns the options that it needs, and its position if its files tell. */
  prepare: (work: RecoveryWork, software: Software) => Promise<{ options: Option[]; gtids: string | null }>;
  /** The variable with the GTIDs that are applied. */
  position: string;
  isSame: (gtids: string, others: string) => boolean;
  /** Statements that make it a replica at this position, of a source that it never connects to. */
  becomeReplica: (gtids: string | null) => string[];
  /** The statement that moves its applier to the beginning of a relay log, whose name is quoted. */
  applyFrom: (file: string) => string;
  /** The statement that leaves out these tables, each as `database.table`. */
  ignore: (tables: readonly string[]) => string;
  dumpOptions: string;
  /** The statements after which it is no copy of the dataservice any more. */
  newIdentity: string;
}

/** The server that is installed on this host. */
export interface Software {
  binDirectory: string;
  version: string;
  /** Where the host's own server has its data. Relative paths in its options begin there. */
  homeDirectory: string;
  /** What the data needs, by the backup and by the host's option files. */
  needed: Option[];
  /** The operator's group for recoveries. It outweighs all else. */
  overrides: Option[];
}
