/** Watches how many transaction ids and multixact ids a primary has left before it refuses writes to prevent a wraparound. */
import type { ProblemReport } from "#shared/domain/messages.ts";
import { shellQuote } from "#shared/domain/shell-words.ts";
import { problemReport } from "../../engine.ts";
import type { ConnectionTarget, Row } from "../connection/connection.ts";
import { MAX_HEALTH_REPORT } from "#shared/domain/wire/limits.ts";

type Query = (sql: string) => Promise<Row[]>;

const EVERY_MS = 5_000;
const WRAP_AGE = 2 ** 31 - 1;
/** No view shows which transaction holds an old multixact, so a transaction is suspected once it has run this long. */
const SUSPECT_SECONDS = 3_600;

/**
 * Finds the database with the oldest transaction or multixact ids, if about half of the ids are used up and autovacuum
 * is overdue by its own setting. `reserve` is how many ids before wraparound the server stops assigning them. A
 * database whose DROP was interrupted (`datconnlimit = -2`) is skipped, as the server skips it too.
 */
const OLDEST_SQL = `
  SELECT kind, datname::text AS database, age,
    CASE WHEN current_setting('server_version_num')::int >= 140000 THEN 3000000 ELSE reserve_in_13 END AS reserve
  FROM pg_database, LATERAL (VALUES
    ('transaction', age(datfrozenxid), current_setting('autovacuum_freeze_max_age')::int, 1000000),
    ('multixact', mxid_age(datminmxid), current_setting('autovacuum_multixact_freeze_max_age')::int, 100)
  ) AS ids(kind, age, due, reserve_in_13)
  WHERE datconnlimit <> -2 AND age >= greatest(1000000000, due + 50000000) ORDER BY age DESC LIMIT 1`;

/**
 * Finds what holds VACUUM back the most. VACUUM processes themselves are excluded: they have an old snapshot too, but
 * do not hold back the cleanup.
 */
const HOLDER_SQL = `
  SELECT found, remedy, age, extract(epoch FROM now() - since)::float8 AS seconds FROM (
    SELECT format('session %s', pid) AS found, format('Run \`SELECT pg_terminate_backend(%s)\`.', pid) AS remedy,
      greatest(age(backend_xid), age(backend_xmin)) AS age, xact_start AS since
    FROM pg_stat_activity WHERE pid <> pg_backend_pid() AND pid NOT IN (SELECT pid FROM pg_stat_progress_vacuum)
    UNION ALL SELECT format('the prepared transaction %L', gid),
      format('In the database %I run \`ROLLBACK PREPARED %L\`, or commit it if its owner has decided so.', database, gid),
      age(transaction), prepared FROM pg_prepared_xacts
    UNION ALL SELECT format('the replication slot %s', slot_name),
      CASE WHEN active THEN 'End the oldest transaction on the replica that uses this slot, or repair its consumer.'
        ELSE format('Run \`SELECT pg_drop_replication_slot(%L)\`: whoever used that slot then misses changes.', slot_name) END,
      greatest(age(xmin), age(catalog_xmin)), NULL FROM pg_replication_slots
  ) AS holders WHERE age IS NOT NULL ORDER BY age DESC, since NULLS LAST LIMIT 1`;

interface XminHolder {
  found: string;
  remedy: string;
  age: number;
  seconds: number;
}

/**
 * Returns the session, prepared transaction or replication slot with the oldest xmin, which holds VACUUM back the most.
 */
export async function readOldestHolder(query: Query): Promise<XminHolder | null> {
  const [row] = await query(HOLDER_SQL);
  if (!row) return null;
  const [found, remedy] = [String(row["found"]), String(row["remedy"])];
  return { found, remedy, age: Number(row["age"]), seconds: Number(row["seconds"]) };
}

export class WraparoundWatch {
  problem: ProblemReport | null = null;
  readonly #vacuumCommand: string;
  #nextMs = 0;

  constructor({ host, port, user }: ConnectionTarget) {
    this.#vacuumCommand = `vacuumdb --all -h ${shellQuote(host)} -p ${port} -U ${shellQuote(user)}`;
  }

  async update(query: Query): Promise<void> {
    if (performance.now() < this.#nextMs) return;
    this.#nextMs = performance.now() + EVERY_MS;
    const [oldest] = await query(OLDEST_SQL);
    this.problem = oldest ? this.#describe(oldest, await readOldestHolder(query)) : null;
  }

  /** Call this on a standby. It has the same ages as its primary, and only the primary can lower them. */
  forget(): void {
    [this.problem, this.#nextMs] = [null, 0];
  }

  #describe(oldest: Row, holder: XminHolder | null): ProblemReport {
    const [kind, age] = [String(oldest["kind"]), Number(oldest["age"])];
    const left = WRAP_AGE - Number(oldest["reserve"]) - age;
    const isHeld = holder && (kind === "transaction" ? holder.age >= age / 2 : holder.seconds >= SUSPECT_SECONDS);
    const amount = left <= 0 ? "no" : left < 1e6 ? "less than a million" : `${Math.floor(left / 1e6)} million`;
    const cause = isHeld ? `, and ${holder.found} probably holds VACUUM back` : "";
    const detail = `the database ${String(oldest["database"])} has ${amount} ${kind} ids left${cause}`;
    const remedy = `${isHeld ? `${holder.remedy} Then run` : "Run"} \`${this.#vacuumCommand}\` on its host, as the server's account.`;
    const report = problemReport(left <= 0 ? "wraparound" : "wraparound-near", detail, [kind]);
    return { ...report, remedy: remedy.slice(0, MAX_HEALTH_REPORT.detail) };
  }
}
