/**
 * Makes logical replication subscriptions wait for replicas. Their workers commit with their own `synchronous_commit`,
 * which is `off` by default, and the publisher never sends a confirmed row again. Spec: WATCH-5
 */
import { getErrorCode, type Row, type ServerConnection } from "../connection/connection.ts";

export interface Subscription {
  /** It is quoted as an SQL identifier. */
  name: string;
  database: string;
  isEnabled: boolean;
  /** The subscription's `synchronous_commit`. */
  value: string;
}

/**
 * Lists the subscriptions of all databases. `DROP SUBSCRIPTION` locks that catalog for as long as it waits for the publisher, so
 * this is separate from the probe's query, which must never block. Both statements run in one transaction, and the lock
 * timeout ends with it.
 */
export const SUBSCRIPTIONS_SQL = `
  SET LOCAL lock_timeout = '1ms';
  SELECT quote_ident(subname) AS name, datname AS database, subenabled, subsynccommit AS value
  FROM pg_subscription JOIN pg_database ON pg_database.oid = subdbid WHERE datallowconn
  ORDER BY subenabled DESC, datname, subname`;

const LOCK_NOT_AVAILABLE = "55P03";
const EVERY_MS = 1_000;
/** Retries are less frequent while the catalog is locked, because each one writes an error to the server log. */
const LOCKED_EVERY_MS = 5_000;
const ALTER_TIMEOUT_MS = 3_000;

export function buildAlterStatement({ name }: Subscription): string {
  return `ALTER SUBSCRIPTION ${name} SET (synchronous_commit = on);`;
}

/**
 * The agent's commits wait for no replica, so this takes effect even while none is there. A row that waits afterwards
 * takes the change along. One failure does not keep the others from being changed.
 */
export async function makeSubscriptionsWait(all: readonly Subscription[], server: ServerConnection): Promise<void> {
  const errors: unknown[] = [];
  for (const subscription of all) {
    const sql = `SET lock_timeout = '1s'; ${buildAlterStatement(subscription)}`;
    await server
      .clone(subscription.database)
      .queryOnce(sql, ALTER_TIMEOUT_MS)
      .catch((error: unknown) => errors.push(error));
  }
  if (errors.length > 0) throw errors[0];
}

export class Subscriptions {
  #all: Subscription[] = [];
  #nextMs = 0;

  get all(): readonly Subscription[] {
    return this.#all;
  }

  /**
   * Refreshes the list if that is due. `query` runs SUBSCRIPTIONS_SQL. If the catalog is locked, the previous list is
   * kept, because nobody else can change the catalog meanwhile.
   */
  async update(query: () => Promise<Row[]>): Promise<void> {
    if (performance.now() < this.#nextMs) return;
    try {
      this.#all = (await query()).map((row) => ({
        name: String(row["name"]),
        database: String(row["database"]),
        isEnabled: row["subenabled"] === true,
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
    [this.#all, this.#nextMs] = [[], 0];
  }
}
