/**
 * A replica cannot switch to a new primary while a client's lock blocks its SQL thread. That can be a backup's `FLUSH
 * TABLES WITH READ LOCK` or `BACKUP STAGE`, which may last for hours.
 *
 * The agent waits for the lock, unless the primary's commits are waiting for this replica. Then it terminates all
 * client sessions, because neither engine shows reliably which of them holds the lock. Spec: SYNC-12
 */
import type { Endpoint } from "#shared/domain/messages.ts";
import { Deadline } from "../../../os/deadline.ts";
import type { ServerConnection } from "../connection/connection.ts";
import { killClientSessions, type SessionContext } from "../server/sessions.ts";
import { isStarved, readSemiSyncStatus } from "./semi-sync.ts";

/** The pause before the first check, and between checks. Most backups release their lock sooner. */
const CHECK_EVERY_MS = 3_000;
const QUERY_TIMEOUT_MS = 5_000;

export interface BlockedFollowOptions extends Omit<SessionContext, "connection"> {
  withExtraConnection: <T>(use: (connection: ServerConnection) => Promise<T>) => Promise<T>;
  connectionTo: (upstream: Endpoint) => ServerConnection;
}

export class BlockedFollow {
  readonly #options: BlockedFollowOptions;
  #upstream: Endpoint | null = null;
  #pause = new Deadline(0);

  constructor(options: BlockedFollowOptions) {
    this.#options = options;
  }

  /** Sets the upstream that the replica is about to follow, or null if no change is pending. */
  expect(upstream: Endpoint | null): void {
    if (this.#upstream === null) this.#pause = new Deadline(CHECK_EVERY_MS);
    this.#upstream = upstream;
  }

  /**
   * Call this after each probe. `k` is the number of replicas that a commit waits for. Returns true if it terminated
   * sessions.
   */
  async check(k: number): Promise<boolean> {
    const upstream = this.#upstream;
    if (upstream === null || k === 0 || !this.#pause.isExpired) return false;
    this.#pause = new Deadline(Infinity);
    try {
      if (!(await this.#isPrimaryStarved(upstream, k))) return false;
      return await this.#options.withExtraConnection(async (connection) => {
        const waiting = await connection.query(
          "SELECT id FROM information_schema.processlist WHERE state LIKE 'Waiting for % lock'",
          QUERY_TIMEOUT_MS,
        );
        if (waiting.length === 0 || this.#upstream === null) return false;
        await killClientSessions({ ...this.#options, connection }, QUERY_TIMEOUT_MS);
        return true;
      });
    } finally {
      this.#pause = new Deadline(CHECK_EVERY_MS);
    }
  }

  async #isPrimaryStarved(upstream: Endpoint, k: number): Promise<boolean> {
    using connection = this.#options.connectionTo(upstream);
    return isStarved(await readSemiSyncStatus((sql) => connection.query(sql, QUERY_TIMEOUT_MS)), k);
  }
}
