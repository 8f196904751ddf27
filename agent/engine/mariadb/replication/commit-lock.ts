/**
 * Has commits wait on a synchronous primary whose binary log has stopped. Commits wait for replicas only where they are logged,
 * so the server itself would acknowledge them at once.
 *
 * The server is neither ended nor made read-only. It alone has what it acknowledged before the agent noticed, and a
 * failover would lose that.
 * Spec: SYNC-3
 */
import type { ServerConnection } from "../connection/connection.ts";
import { endClients, type Sessions } from "../server/sessions.ts";

const STEP_MS = 30_000;

export class CommitLock {
  readonly #holder: ServerConnection;
  readonly #sessions: Sessions;
  #isBusy = false;
  /** The session that was last given the lock. */
  #heldBy: number | null = null;

  /** The lock lasts as long as the session of `holder`. Both connections serve nothing else. */
  constructor(holder: ServerConnection, sessions: Sessions) {
    this.#holder = holder;
    this.#sessions = sessions;
  }

  /** The server's number for the session that has the lock or waits for it; null if there is none. */
  get session(): number | null {
    return this.#holder.id;
  }

  /** To be called at each look: that keeps the session from timing out, and replaces one that was ended. Rejects with the server's error. */
  async hold(): Promise<void> {
    if (this.#isBusy) return;
    this.#isBusy = true;
    try {
      await this.#holder.ask("SELECT 1", STEP_MS);
      const { id } = this.#holder;
      if (id === null || id === this.#heldBy) return;
      // The lock waits for statements that are under way, and these would be acknowledged.
      await Promise.all([
        this.#holder.ask("FLUSH TABLES WITH READ LOCK", STEP_MS),
        endClients(this.#sessions, STEP_MS),
      ]);
      this.#heldBy = id;
      // InnoDB leaves it to the binary log to complete its last commits after a crash. Without one it would not start.
      await this.#holder.ask("FLUSH LOCAL ENGINE LOGS", STEP_MS);
    } finally {
      this.#sessions.connection.discard();
      this.#isBusy = false;
    }
  }

  release(): void {
    this.#heldBy = null;
    this.#holder.discard();
    this.#sessions.connection.discard();
  }
}
