/** The interface through which a rebuild gets its data from a backup. */
import type { CopyProgress } from "#shared/domain/copy-progress.ts";
import type { Deadline } from "../os/deadline.ts";

/** Where a backup is restored to. */
export interface RestoreDestination {
  /** Must exist and be empty. */
  directory: string;
  /** PostgreSQL: a new directory for each tablespace, by oid. */
  tablespaces?: ReadonlyMap<string, string>;
  /** Further environment variables, as a `clone_command` would get them. */
  variables?: Record<string, string>;
}

export interface RestoreTask {
  signal: AbortSignal;
  /** Restarts whenever the copy grows. */
  deadline: Deadline;
  onProgress: (progress: CopyProgress) => void;
  warn?: ((text: string) => void) | undefined;
}

/** Restores the newest complete backup, and returns its name. Rejects with a message for the operator. */
export type Restore = (destination: RestoreDestination, task: RestoreTask) => Promise<string>;

/**
 * The files that no copy of a MariaDB or MySQL server includes: binary logs, relay logs, the redo log and temporary
 * tables.
 */
export const NOT_COPIED = /^(?:[^/]+\.\d{6,}|ib_logfile\d+|ibtmp\d+|#innodb_(?:redo|temp)\/.*)$/;
