/** The differences between MariaDB and MySQL in a point-in-time recovery. */
import type { RecoveryWork } from "../../recovery/driver.ts";
import type { Option } from "../../../engine/binlog/server/needed-options.ts";

export interface RecoveryDialect {
  engine: "mariadb" | "mysql";
  programs: { server: string; client: string; dump: string };
  /** The resolution of the timestamps in the binary log, or 0 if they are exact. */
  precisionMs: number;
  /** The memory that the server needs in addition to its buffer pool. */
  baseBytes: number;
  /** The option for the size of the redo log. */
  redoOption: string;
  /** The server options that turn off unwanted features, and those that the replay needs. */
  options: readonly Option[];
  clientOptions: readonly Option[];
  /** Reads the settings that the host's server has persisted outside its option files. */
  persisted?: (dataDirectory: string) => Record<string, string>;
  /**
   * Prepares an unpacked backup for starting a server. Returns the options that the server needs, and the backup's
   * GTIDs if its files record them.
   */
  prepare: (work: RecoveryWork, software: ServerInstallation) => Promise<{ options: Option[]; gtids: string | null }>;
  /** The name of the system variable that holds the applied GTIDs. */
  position: string;
  isSame: (gtids: string, others: string) => boolean;
  /**
   * Returns the statements that make the server a replica at `gtids`. Its source is a dummy, to which it never
   * connects.
   */
  becomeReplica: (gtids: string | null) => string[];
  /** Returns the statement that moves the applier to the start of a relay log. `file` is already quoted. */
  applyFrom: (file: string) => string;
  /** Returns the statement that makes the applier ignore these tables, each given as `database.table`. */
  ignore: (tables: readonly string[]) => string;
  dumpOptions: string;
  /** The statements that give the server a new identity, so that it no longer counts as a copy of the dataservice. */
  newIdentity: string;
}

/** The server software that is installed on this host, and its options. */
export interface ServerInstallation {
  binDirectory: string;
  version: string;
  /** The data directory of the host's own server. Relative paths in its options are resolved against it. */
  homeDirectory: string;
  /** The options needed to read the data, taken from the backup's manifest and the host's option files. */
  needed: Option[];
  /** The options in the operator's `[mysqld-recovery]` group. They override all others. */
  overrides: Option[];
}
