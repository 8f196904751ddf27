/**
 * Ensures that replicas can log in to a synchronous primary. On MySQL, statements such as `CREATE USER` and `GRANT`
 * hold a lock that every login needs, while their commit waits for a replica. If no replica is connected, none can log
 * in, and the commit waits forever.
 *
 * A new primary therefore blocks such statements until its replicas are connected. If the deadlock arises later, after
 * a replica has disconnected, the agent terminates the sessions of the waiting commits. Their clients see no success.
 * The agent itself cannot log in during the deadlock, so it opens spare sessions in advance. An agent that starts
 * during the deadlock has none. It reports that new connections hang (FENCE-8), and the primary is replaced or
 * restarted (FENCE-2). Spec: SYNC-11
 */
import { Deadline } from "../../../os/deadline.ts";
import type { ServerConnection } from "../connection/connection.ts";
import { isStarved, readSemiSyncStatus, type SemiSyncDialect } from "./semi-sync.ts";
import { pause, until } from "../../../os/wait.ts";

/** How long a new primary waits for its replicas before it allows account management statements. */
const HOLD_MS = 10_000;
const HOLD_POLL_MS = 20;
/** A login must stay blocked for this long, because statements that wait for no replica also hold the lock briefly. */
const CONFIRM_MS = 500;
const QUERY_TIMEOUT_MS = 5_000;

export interface BlockedLoginsOptions {
  semiSync: SemiSyncDialect;
  connection: () => ServerConnection;
}

export class BlockedLogins {
  readonly #options: BlockedLoginsOptions;
  #holder: ServerConnection | null = null;
  /** Spare sessions, one for each replica that a commit waits for. */
  #spares: ServerConnection[] = [];
  #isChecking = false;

  constructor(options: BlockedLoginsOptions) {
    this.#options = options;
  }

  get sessions(): (number | null)[] {
    return [...this.#spares, ...(this.#holder ? [this.#holder] : [])].map(({ id }) => id);
  }

  /**
   * Call this just before the server is made writable. It blocks account management statements until `k` replicas
   * acknowledge, or until `release`.
   */
  async holdAccounts(k: number, ms: number): Promise<void> {
    this.release();
    const holder = this.#options.connection();
    this.#holder = holder;
    try {
      await Promise.all([holder.query("LOCK TABLES mysql.user READ", ms), this.keepReady(k)]);
    } catch (error) {
      this.release();
      throw error;
    }
    void this.#releaseWhenReplicasConnect(holder, k);
  }

  release(): void {
    this.#holder?.discard();
    this.#holder = null;
  }

  /**
   * Keeps `k` spare sessions open. Call it after each probe, so that a terminated session is replaced. Never rejects.
   */
  async keepReady(k: number): Promise<void> {
    if (this.#options.semiSync.blockedLoginsSql === null) return;
    for (const spare of this.#spares.splice(k)) spare.discard();
    while (this.#spares.length < k) this.#spares.push(this.#options.connection());
    await Promise.allSettled(this.#spares.map((connection) => connection.connect()));
  }

  /**
   * Terminates the sessions of waiting commits if they block logins while too few replicas are connected. Returns how
   * many sessions were terminated.
   */
  async check(): Promise<number> {
    const [first] = this.#spares;
    const { semiSync } = this.#options;
    const { blockedLoginsSql } = semiSync;
    if (this.#isChecking || blockedLoginsSql === null || !first?.isUp) return 0;
    this.#isChecking = true;
    try {
      const listBlocked = async () =>
        (await first.query(blockedLoginsSql, QUERY_TIMEOUT_MS)).map(({ id }) => String(id));
      const before = await listBlocked();
      if (before.length === 0) return 0;
      await pause(CONFIRM_MS);
      if (!(await listBlocked()).some((id) => before.includes(id))) return 0;
      const status = await readSemiSyncStatus((sql) => first.query(sql, QUERY_TIMEOUT_MS));
      if (!isStarved(status, this.#spares.length)) return 0;
      const used = this.#spares.splice(0);
      // Open new spare sessions now. Their logins then queue for the lock on the accounts, and get it before the next
      // statement such as `GRANT` does.
      void this.keepReady(used.length);
      const spares = [...used];
      const withExtraConnection = <T>(use: (connection: ServerConnection) => Promise<T>) => use(spares.pop() ?? first);
      return await semiSync
        .abandonCommits({ connection: first, deadline: new Deadline(QUERY_TIMEOUT_MS), withExtraConnection })
        .finally(() => used.forEach((connection) => connection.discard()));
    } finally {
      this.#isChecking = false;
    }
  }

  close(): void {
    this.release();
    void this.keepReady(0);
  }

  async #releaseWhenReplicasConnect(holder: ServerConnection, k: number): Promise<void> {
    const timeout = new Deadline(HOLD_MS);
    const clients = async () =>
      Number((await readSemiSyncStatus((sql) => holder.query(sql, QUERY_TIMEOUT_MS)))["clients"]);
    const isOver = async () => !holder.isUp || timeout.isExpired || (await clients()) >= k;
    // After an error the lock is released together with its session.
    await until({ everyMs: HOLD_POLL_MS }, isOver).catch(() => {});
    holder.discard();
  }
}
