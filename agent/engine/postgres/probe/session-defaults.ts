/**
 * A session reads the defaults of its role and database once, when it starts. So a `synchronous_commit` that was reset
 * stays in force until the sessions from before the reset have ended. No view shows another session's settings.
 */
import type { Row } from "../connection/connection.ts";
import { type CommitDefault, waitsForReplicas, type KeptDefault } from "./facts.ts";

/**
 * Clients, and jobs of pg_cron that run as background workers. The agent's own sessions set what they need. Other
 * workers must not be terminated: pg_cron's scheduler, for one, does not start again.
 */
export const WRITING_SESSIONS =
  "backend_type IN ('client backend', 'pg_cron') AND application_name !~ '^interrex(-|$)'";

/** One row at least, so that the server's time is in the answer. */
export const SESSIONS_SQL = `
  SELECT extract(epoch FROM clock_timestamp())::float8 AS now, s.* FROM (SELECT) AS one LEFT JOIN (
    SELECT usesysid::regrole::text AS role, quote_ident(datname) AS database,
      format('usename = %L AND datname = %L', usename, datname) AS filter,
      extract(epoch FROM min(backend_start))::float8 AS oldest
    FROM pg_stat_activity WHERE ${WRITING_SESSIONS}
    GROUP BY usesysid, usename, datname) AS s ON true`;

export class KeptDefaults {
  /** By role and database. `resetAt`: the server's time, in seconds, when the default was first found gone. */
  readonly #known = new Map<string, CommitDefault & { resetAt: number | null }>();
  #kept: KeptDefault[] = [];

  get kept(): readonly KeptDefault[] {
    return this.#kept;
  }

  /** Runs `ask`, which is SESSIONS_SQL, only while such sessions may exist. */
  async look(defaults: readonly CommitDefault[], ask: () => Promise<Row[]>): Promise<void> {
    const present = new Map(
      defaults.filter(({ value }) => !waitsForReplicas(value)).map((each) => [keyOf(each), each]),
    );
    for (const [key, each] of present) this.#known.set(key, { ...each, resetAt: null });
    const gone = [...this.#known].filter(([key]) => !present.has(key));
    const rows = gone.length > 0 ? await ask() : [];
    this.#kept = gone.flatMap(([key, former]) => {
      const resetAt = (former.resetAt ??= Number(rows[0]?.["now"]));
      const older = rows.filter((row) => appliesTo(former, row) && Number(row["oldest"]) <= resetAt);
      if (older.length === 0) this.#known.delete(key);
      return older.map((row) => ({
        role: String(row["role"]),
        database: String(row["database"]),
        value: former.value,
        filter: `${String(row["filter"])} AND backend_start <= to_timestamp(${resetAt})`,
      }));
    });
  }
}

function keyOf({ role, database }: CommitDefault): string {
  return JSON.stringify([role, database]);
}

function appliesTo({ role, database }: CommitDefault, row: Row): boolean {
  const isSession = typeof row["oldest"] === "number";
  return isSession && (role ?? row["role"]) === row["role"] && (database ?? row["database"]) === row["database"];
}
