/**
 * A replica cannot turn to a new primary while a client's lock holds up its SQL thread: `FLUSH TABLES WITH READ LOCK` or
 * `BACKUP STAGE` of a backup, which may last for hours. That is waited for, unless commits wait for this replica. Then its
 * client sessions are terminated, because neither server says reliably which of them holds the lock.
 * Spec: SYNC-12
 */
import type { Endpoint } from "#shared/domain/messages.ts";
import { Deadline } from "../../../os/deadline.ts";
import type { ServerConnection } from "../connection/connection.ts";
import { endClients, type Sessions } from "../server/sessions.ts";
import { isStarved, readStatus } from "./semi-sync.ts";

/** Before the first check, and between two. Most backups hold their lock for less. */
const CHECK_EVERY_MS = 3_000;
const STEP_MS = 5_000;

export interface BlockedFollowOptions extends Omit<Sessions, "connection"> {
  apart: <T>(use: (connection: ServerConnection) => Promise<T>) => Promise<T>;
  connectionTo: (upstream: Endpoint) => ServerConnection;
}

export class BlockedFollow {
  readonly #options: BlockedFollowOptions;
  #upstream: Endpoint | null = null;
  #pause = new Deadline(0);

  constructor(options: BlockedFollowOptions) {
    this.#options = options;
  }

  /** The upstream that the replica is to follow, and does not yet; null if there is none. */
  expect(upstream: Endpoint | null): void {
    if (this.#upstream === null) this.#pause = new Deadline(CHECK_EVERY_MS);
    this.#upstream = upstream;
  }

  /** To be called after each probe. `k`: how many replicas a commit waits for. True if it has terminated sessions. */
  async check(k: number): Promise<boolean> {
    const upstream = this.#upstream;
    if (upstream === null || k === 0 || !this.#pause.isOver) return false;
    this.#pause = new Deadline(Infinity);
    try {
      if (!(await this.#isAwaitedBy(upstream, k))) return false;
      return await this.#options.apart(async (connection) => {
        const waiting = await connection.ask(
          "SELECT id FROM information_schema.processlist WHERE state LIKE 'Waiting for % lock'",
          STEP_MS,
        );
        if (waiting.length === 0 || this.#upstream === null) return false;
        await endClients({ ...this.#options, connection }, STEP_MS);
        return true;
      });
    } finally {
      this.#pause = new Deadline(CHECK_EVERY_MS);
    }
  }

  async #isAwaitedBy(upstream: Endpoint, k: number): Promise<boolean> {
    const connection = this.#options.connectionTo(upstream);
    try {
      return isStarved(await readStatus((sql) => connection.ask(sql, STEP_MS)), k);
    } finally {
      connection.discard();
    }
  }
}
