/** The subscriptions of logical replication. Their workers commit with a `synchronous_commit` of their own, by default `off`. */
import { codeOf, type Row } from "../connection/connection.ts";

export interface Subscription {
  /** Both are quoted as SQL needs it. */
  name: string;
  database: string;
  /** Its `synchronous_commit`. */
  value: string;
}

/**
 * Not a part of the probe's query, which must not wait: `DROP SUBSCRIPTION` locks the catalog for as long as it waits for the
 * publisher. Both statements are one transaction, with which the setting ends.
 */
export const SUBSCRIPTIONS_SQL = `
  SET LOCAL lock_timeout = '1ms';
  SELECT quote_ident(subname) AS name, quote_ident(datname) AS database, subsynccommit AS value
  FROM pg_subscription JOIN pg_database ON pg_database.oid = subdbid WHERE subenabled ORDER BY datname, subname`;

const LOCK_NOT_AVAILABLE = "55P03";
const EVERY_MS = 1_000;
/** Each attempt that finds the catalog locked is an error in the server's log. */
const LOCKED_EVERY_MS = 5_000;

export class Subscriptions {
  #enabled: Subscription[] = [];
  #nextMs = 0;

  get enabled(): readonly Subscription[] {
    return this.#enabled;
  }

  /** `ask` runs SUBSCRIPTIONS_SQL. While the catalog is locked nobody changes it, and what was read before stands. */
  async look(ask: () => Promise<Row[]>): Promise<void> {
    if (performance.now() < this.#nextMs) return;
    try {
      this.#enabled = (await ask()).map((row) => ({
        name: String(row["name"]),
        database: String(row["database"]),
        value: String(row["value"]),
      }));
      this.#nextMs = performance.now() + EVERY_MS;
    } catch (error) {
      if (codeOf(error) !== LOCK_NOT_AVAILABLE) throw error;
      this.#nextMs = performance.now() + LOCKED_EVERY_MS;
    }
  }

  /** A standby runs no subscription. */
  forget(): void {
    [this.#enabled, this.#nextMs] = [[], 0];
  }
}
