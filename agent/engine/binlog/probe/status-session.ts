/**
 * Runs SHOW STATUS for the probe. On MariaDB that statement waits for a commit inside InnoDB, which can take minutes with
 * a FULLTEXT index. So it gets a session of its own there, and the probe goes on with what it has read last.
 */
import { withTimeout } from "../../../os/deadline.ts";
import { until } from "../../../os/wait.ts";
import { readSemiSyncState } from "../conditions/semi-sync.ts";
import { type ConnectionTarget, type QueryFn, ServerConnection } from "../connection/connection.ts";
import { IN_INNODB_SQL } from "./commit-work.ts";

/** A statement that is given up stays in the server, and takes up a connection. */
export const STATUS_TIMEOUT_MS = 3_600_000;
/** Well within the time that a probe may take. */
const PATIENCE_MS = 100;

type State = Awaited<ReturnType<typeof readSemiSyncState>>;

export class StatusSession {
  readonly connection: ServerConnection;
  readonly #probe: QueryFn;
  #pending: Promise<State> | null = null;
  #last: State = { syncVariables: {}, semiSync: null };

  constructor(target: ConnectionTarget, probe: QueryFn) {
    this.connection = new ServerConnection(target);
    this.#probe = probe;
  }

  /** Other statements run in the probe's session, and so does this one if the session is not open. */
  readonly query: QueryFn = (sql) =>
    this.connection.isUp && sql.startsWith("SHOW GLOBAL STATUS")
      ? this.connection.query(sql, STATUS_TIMEOUT_MS)
      : this.#probe(sql);

  /** Reads the state of a synchronous primary. */
  async read(): Promise<State & { isStale?: true }> {
    if (!this.connection.isUp) void this.connection.connect().catch(() => {});
    const isStale = this.#pending !== null;
    const read = () => readSemiSyncState(this.query, { isSet: true, isReadOnly: false });
    const pending = (this.#pending ??= read().finally(() => (this.#pending = null)));
    return until({ everyMs: 0 }, async () => {
      try {
        this.#last = await withTimeout(pending, PATIENCE_MS, "the status");
        return { ...this.#last, ...(isStale && { isStale }) };
      } catch (error) {
        if (this.#pending !== pending) throw error;
        const { syncVariables, semiSync } = this.#last;
        // Whatever has waited then, it does not wait for a replica now.
        const stale = {
          syncVariables,
          semiSync: semiSync && { ...semiSync, wait_sessions: "0" },
          isStale: true as const,
        };
        return (await this.#probe(IN_INNODB_SQL)).length > 0 && stale;
      }
    });
  }
}
