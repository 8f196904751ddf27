/**
 * Recreates prepared statements whose result type is outdated. A prepared `SELECT *` fails with 0A000 once its table
 * has other columns, and many drivers then prepare it again. It must fail in the same way on the next server, which
 * would otherwise return rows that the client does not expect. So it is prepared there in a transaction that is rolled
 * back, while temporary views with one extra column shadow its tables. Spec: KEEP-1
 */
import { type BatchResult, type PostgresQueries, statement } from "./queries.ts";

const EXTRA_COLUMN = "interrex_outdated";

/**
 * Generates a CREATE TEMPORARY VIEW for each name in `$1` that is a table. It returns no rows if these statements could
 * not run or would fire event triggers. It also returns none if two tables share a name, because the prepared statement
 * might then work again under another `search_path`.
 */
const VIEWS_SQL = `
  WITH tables AS (
    SELECT oid, relname, relnamespace FROM pg_catalog.pg_class
    WHERE relname = ANY (pg_catalog.string_to_array($1, pg_catalog.chr(10))::pg_catalog.name[]) AND relkind IN ('r', 'p', 'v', 'm', 'f')
      AND oid >= 16384)
  SELECT pg_catalog.format('CREATE TEMPORARY VIEW %1$I AS SELECT *, true AS ${EXTRA_COLUMN} FROM %2$s.%1$I',
    relname, relnamespace::pg_catalog.regnamespace)
  FROM tables
  WHERE pg_catalog.pg_table_is_visible(oid) AND NOT pg_catalog.pg_is_in_recovery()
    AND pg_catalog.has_database_privilege(pg_catalog.current_database(), 'TEMPORARY')
    AND NOT EXISTS (SELECT FROM pg_catalog.pg_event_trigger WHERE evtenabled <> 'D')
    AND NOT EXISTS (SELECT FROM tables GROUP BY relname HAVING pg_catalog.count(*) > 1)`;

/**
 * Whether a Describe failed with "cached plan must not change result type". Drivers also recognize this error by its
 * routine field.
 */
export function isOutdated(result: BatchResult | undefined): boolean {
  const fields = result?.error?.toString("latin1").split("\0") ?? [];
  return fields.includes("C0A000") && fields.includes("RRevalidateCachedQuery");
}

/**
 * Returns the statements that create views to shadow the tables among `words`. The list is empty if that is not
 * possible.
 */
export async function buildShadowViews(queries: PostgresQueries, words: string[]): Promise<string[]> {
  const [rows = []] = await queries.queryRows(statement(VIEWS_SQL, words.join("\n")));
  return rows.flat();
}

/** Prepares the statements against the views. Returns whether each then fails as it did on the old server. */
export async function prepareOutdated(
  queries: PostgresQueries,
  views: string[],
  statements: { prepare: Buffer; describe: Buffer }[],
): Promise<boolean> {
  const [, ...results] = await queries.runBatches(
    ["BEGIN READ WRITE", ...views].map((sql) => statement(sql)),
    ...statements.map(({ prepare, describe }) => [prepare, describe]),
    [statement("ROLLBACK")],
    ...statements.map(({ describe }) => [describe]),
  );
  const [shadowed, after] = [results.slice(0, statements.length), results.slice(statements.length + 1)];
  return shadowed.every(({ description }) => description.includes(EXTRA_COLUMN)) && after.every(isOutdated);
}
