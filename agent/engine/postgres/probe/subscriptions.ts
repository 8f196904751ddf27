/**
 * Tracks the enabled logical replication subscriptions. Their apply workers commit with their own `synchronous_commit`,
 * which is `off` by default.
 */
import { getErrorCode, type Row } from "../connection/connection.ts";

export interface Subscription {
  /** The name and the database are quoted as SQL identifiers. */
  name: string;
  database: string;
  /** The subscription's `synchronous_commit`. */
  value: string;
}

/**
 * Lists the enabled subscriptions. `DROP SUBSCRIPTION` locks that catalog for as long as it waits for the publisher, so
 * this is separate from the probe's query, which must never block. Both statements run in one transaction, and the lock
 * timeout ends with it.
 */
export const SUBSCRIPTIONS_SQL = `
  SET LOCAL lock_timeout = '1ms';
  SELECT quote_ident(subname) AS name, quote_ident(datname) AS database, subsynccommit AS value
  FROM pg_subscription JOIN pg_database ON pg_database.oid = subdbid WHERE subenabled ORDER BY datname, subname`;

const LOCK_NOT_AVAILABLE = "55P03";
const EVERY_MS = 1_000;
/** Retries are less frequent while the catalog is locked, because each one writes an error to the server log. */
const LOCKED_EVERY_MS = 5_000;

export class Subscriptions {
  #enabled: Subscription[] = [];
  #nextMs = 0;

  get enabled(): readonly Subscription[] {
    return this.#enabled;
  }

  /**
   * Refreshes the list if that is due. `query` runs SUBSCRIPTIONS_SQL. If the catalog is locked, the previous list is
   * kept, because nobody else can change the catalog meanwhile.
   */
  async update(query: () => Promise<Row[]>): Promise<void> {
    if (performance.now() < this.#nextMs) return;
    try {
      this.#enabled = (await query()).map((row) => ({
        name: String(row["name"]),
        database: String(row["database"]),
        value: String(row["value"]),
      }));
      this.#nextMs = performance.now() + EVERY_MS;
    } catch (error) {
      if (getErrorCode(error) !== LOCK_NOT_AVAILABLE) throw error;
      this.#nextMs = performance.now() + LOCKED_EVERY_MS;
    }
  }

  /** Call this on a standby, which runs no subscriptions. */
  forget(): void {
    [this.#enabled, this.#nextMs] = [[], 0];
  }
}
