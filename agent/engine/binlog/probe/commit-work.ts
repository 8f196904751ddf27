/**
 * Detects whether a long commit is making progress. InnoDB updates FULLTEXT indexes during the commit, which can take
 * minutes. A background thread does much of that work, so the CPU time of all threads counts. Spec: FENCE-2
 */
import { tryFindServerProcess } from "../../../os/processes.ts";
import { isComputing } from "../../../os/threads.ts";
import { type ConnectionTarget, ServerConnection } from "../connection/connection.ts";
import { readDeviceWrittenBytes, MIB } from "../../../os/disks.ts";
import { type LogEnd, readLogEnd } from "../log/files.ts";

const QUERY_TIMEOUT_MS = 5_000;
/**
 * Finds a transaction that is committing inside InnoDB. It does not match a commit that waits for the binary log or the
 * redo log.
 */
export const IN_INNODB_SQL =
  "SELECT 1 FROM information_schema.innodb_trx WHERE trx_operation_state = 'committing' LIMIT 1";

export class CommitProgress {
  readonly flush: LogFlush;
  readonly #dataDirectory: string;
  /** A separate connection, because the probe's may be blocked: on MariaDB, SHOW STATUS waits for such a commit. */
  readonly #connection: ServerConnection;
  #isChecking = false;

  constructor({ dataDirectory, target }: { dataDirectory: string; target: ConnectionTarget }) {
    this.#dataDirectory = dataDirectory;
    this.flush = new LogFlush(dataDirectory);
    this.#connection = new ServerConnection(target);
  }

  /**
   * Whether the disk is flushing a commit's binary log, or InnoDB is using the CPU for a commit. Returns false while an
   * earlier call is still running. Never rejects.
   */
  async isProgressing(): Promise<boolean> {
    if (this.#isChecking) return false;
    this.#isChecking = true;
    const hasProgress = (await this.flush.hasAdvanced()) || (await this.#isInnodbBusy());
    this.#isChecking = false;
    return hasProgress;
  }

  async #isInnodbBusy(): Promise<boolean> {
    const rows = await this.#connection.query(IN_INNODB_SQL, QUERY_TIMEOUT_MS).catch(() => []);
    this.close();
    const pid = rows.length > 0 ? tryFindServerProcess(this.#dataDirectory) : null;
    return pid !== null && isComputing(pid);
  }

  close(): void {
    this.#connection.discard();
  }
}

/**
 * Detects whether the disk is still flushing what a large commit has added to the binary log. The file reaches its full
 * size before the flush begins, so only the device's write counter shows progress. Other programs raise that counter
 * too, so progress is reported at most once for each MiB that the commit has added. Spec: FENCE-2
 */
class LogFlush {
  readonly #dataDirectory: string;
  #last: { index: string; end: LogEnd; statements: readonly string[] } | null = null;
  /**
   * `from` is where the log ended before the current commits. `steps` counts how often the write counter has advanced
   * by a MiB since, and `writtenBytes` is its value at the last step.
   */
  #flush: { from: LogEnd; steps: number; writtenBytes: number | null } | null = null;

  constructor(dataDirectory: string) {
    this.#dataDirectory = dataDirectory;
  }

  /**
   * Records the statements that the primary is committing. Returns the end of its binary log, or null if that is
   * unknown.
   */
  async note(index: string | null, statements: readonly string[]): Promise<LogEnd | null> {
    const end = index === null ? null : await readLogEnd(index, this.#dataDirectory).catch(() => null);
    const last = this.#last;
    if (!statements.some((statement) => last?.statements.includes(statement)))
      this.#flush = last && { from: last.end, steps: 0, writtenBytes: null };
    this.#last = index === null || end === null ? null : { index, end, statements };
    return end;
  }

  /**
   * Whether the flush has made progress since the last call. The log's size is read from the file system, because the
   * probe may be blocked behind the commit. Never rejects.
   */
  async hasAdvanced(): Promise<boolean> {
    const flush = this.#flush;
    const end = this.#last && (await readLogEnd(this.#last.index, this.#dataDirectory).catch(() => null));
    const writtenBytes = end && readDeviceWrittenBytes(end.dev);
    if (!flush || !end || writtenBytes === null) return false;
    flush.writtenBytes ??= writtenBytes;
    if (writtenBytes - flush.writtenBytes < MIB) return false;
    flush.writtenBytes = writtenBytes;
    flush.steps += 1;
    return flush.steps * MIB <= end.size - (end.path === flush.from.path ? flush.from.size : 0);
  }
}
