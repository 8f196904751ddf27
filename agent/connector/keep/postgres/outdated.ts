/**
 * A prepared `SELECT *` fails with 0A000 once its table has other columns, and many drivers then prepare it again. It must fail in the same
 * way on the next server, where it would otherwise return rows of a form that its client does not expect. So it is prepared there while
 * temporary views with one more column hide its tables, in a transaction that is rolled back. Spec: KEEP-1
 */
import { type Answer, type Questions, statement } from "./questions.ts";

const EXTRA_COLUMN = "interrex_outdated";

/**
 * The statements that make views for those of the names `$1` that are tables. There are none if they could not run, or would fire
 * triggers; or if a table has a namesake, since the statement may then work again under another `search_path`.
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

/** Whether this is the answer to a Describe of such a statement. Drivers know it by the server's routine, too. */
export function isOutdated(answer: Answer | undefined): boolean {
  const fields = answer?.error?.toString("latin1").split("\0") ?? [];
  return fields.includes("C0A000") && fields.includes("RRevalidateCachedQuery");
}

/** What hides the tables among `words`; nothing if that cannot be done. */
export async function viewsFor(questions: Questions, words: string[]): Promise<string[]> {
  const [rows = []] = await questions.results(statement(VIEWS_SQL, words.join("\n")));
  return rows.flat();
}

/** Returns whether each of them then fails as it did. */
export async function prepareOutdated(
  questions: Questions,
  views: string[],
  statements: { prepare: Buffer; describe: Buffer }[],
): Promise<boolean> {
  const [, ...answers] = await questions.ask(
    ["BEGIN READ WRITE", ...views].map((sql) => statement(sql)),
    ...statements.map(({ prepare, describe }) => [prepare, describe]),
    [statement("ROLLBACK")],
    ...statements.map(({ describe }) => [describe]),
  );
  const [hidden, after] = [answers.slice(0, statements.length), answers.slice(statements.length + 1)];
  return hidden.every(({ description }) => description.includes(EXTRA_COLUMN)) && after.every(isOutdated);
}
