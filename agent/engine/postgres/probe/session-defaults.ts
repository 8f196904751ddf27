/**
 * Tracks sessions that may still use an unsafe `synchronous_commit` default. A session reads the defaults of its role
 * and database only when it starts, so a default that was reset stays in effect until all older sessions have ended. No
 * view shows another session's settings.
 */
import type { Row } from "../connection/connection.ts";
import { type CommitDefault, waitsForReplicas, type StaleDefault } from "./facts.ts";

/**
 * Selects clients, and pg_cron jobs that run as background workers. The agent's own sessions are left out because they
 * set what they need. Other workers must not be terminated: pg_cron's scheduler, for example, would not restart.
 */
export const WRITING_SESSIONS =
  "backend_type IN ('client backend', 'pg_cron') AND application_name !~ '^interrex(-|$)'";

/**
 * Returns the server's time, and the start of the oldest session for each role and database. The outer join makes sure
 * that there is a row with the time even if there are no sessions.
 */
export const SESSIONS_SQL = `
  SELECT extract(epoch FROM clock_timestamp())::float8 AS now, s.* FROM (SELECT) AS one LEFT JOIN (
    SELECT usesysid::regrole::text AS role, quote_ident(datname) AS database,
      format('usename = %L AND datname = %L', usename, datname) AS filter,
      extract(epoch FROM min(backend_start))::float8 AS oldest
    FROM pg_stat_activity WHERE ${WRITING_SESSIONS}
    GROUP BY usesysid, usename, datname) AS s ON true`;

export class StaleDefaults {
  /**
   * The unsafe defaults, by role and database. `resetAt` is the server's time, in seconds, at which the default was
   * first found to be gone.
   */
  readonly #known = new Map<string, CommitDefault & { resetAt: number | null }>();
  #stale: StaleDefault[] = [];

  get stale(): readonly StaleDefault[] {
    return this.#stale;
  }

  /**
   * Records the current `defaults`, and finds the sessions that may still use a removed one. `query` runs SESSIONS_SQL,
   * and is called only while such sessions may exist.
   */
  async update(defaults: readonly CommitDefault[], query: () => Promise<Row[]>): Promise<void> {
    const present = new Map(
      defaults.filter(({ value }) => !waitsForReplicas(value)).map((each) => [buildKey(each), each]),
    );
    for (const [key, each] of present) this.#known.set(key, { ...each, resetAt: null });
    const gone = [...this.#known].filter(([key]) => !present.has(key));
    const rows = gone.length > 0 ? await query() : [];
    this.#stale = gone.flatMap(([key, previous]) => {
      const resetAt = (previous.resetAt ??= Number(rows[0]?.["now"]));
      const older = rows.filter((row) => appliesTo(previous, row) && Number(row["oldest"]) <= resetAt);
      if (older.length === 0) this.#known.delete(key);
      return older.map((row) => ({
        role: String(row["role"]),
        database: String(row["database"]),
        value: previous.value,
        filter: `${String(row["filter"])} AND backend_start <= to_timestamp(${resetAt})`,
      }));
    });
  }
}

function buildKey({ role, database }: CommitDefault): string {
  return JSON.stringify([role, database]);
}

function appliesTo({ role, database }: CommitDefault, row: Row): boolean {
  const isSession = typeof row["oldest"] === "number";
  return isSession && (role ?? row["role"]) === row["role"] && (database ?? row["database"]) === row["database"];
}
