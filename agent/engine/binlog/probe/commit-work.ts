/**
 * Detects whether a long commit is making progress. InnoDB updates FULLTEXT indexes during the commit, which can take
 * minutes. A background thread does much of that work, so the CPU time of all threads counts. Spec: FENCE-2
 */
import { processSeen } from "../../../os/processes.ts";
import { isComputing } from "../../../os/threads.ts";
import { type ConnectionTarget, ServerConnection } from "../connection/connection.ts";
import { LogFlush } from "./log-flush.ts";

const QUERY_MS = 5_000;
/** A commit that waits for the binary log or the redo log is in another state. */
const IN_INNODB_SQL = "SELECT 1 FROM information_schema.innodb_trx WHERE trx_operation_state = 'committing' LIMIT 1";

export class CommitWork {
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

  /** Returns false while another check is running. Never rejects. */
  async isAtWork(): Promise<boolean> {
    if (this.#isChecking) return false;
    this.#isChecking = true;
    const isSo = (await this.flush.hasAdvanced()) || (await this.#isInnodbAtWork());
    this.#isChecking = false;
    return isSo;
  }

  async #isInnodbAtWork(): Promise<boolean> {
    const rows = await this.#connection.ask(IN_INNODB_SQL, QUERY_MS).catch(() => []);
    this.close();
    const pid = rows.length > 0 ? processSeen(this.#dataDirectory) : null;
    return pid !== null && isComputing(pid);
  }

  close(): void {
    this.#connection.discard();
  }
}
