/**
 * Prepares a session's statements again on another server, provided that they mean the same there. Spec: KEEP-1, KEEP-3
 */
import type { CutReason } from "#shared/domain/kept-sessions.ts";
import type { UnnamedStatement } from "./activity.ts";
import { errorResponseToError } from "./login.ts";
import { parseErrorResponse, int16, int32, message, readCString } from "./messages.ts";
import { isOutdated, prepareOutdated, buildShadowViews } from "./outdated.ts";
import {
  type BatchResult,
  CLOSE_OWN_STATEMENT,
  OWN_STATEMENT_NAME,
  type PostgresQueries,
  statement,
} from "./queries.ts";
import { stripNonCode, dependsOnParsing, hasUnstableLiteral } from "./sql-text.ts";
import type { ParseConditions, SessionTraces } from "./traces.ts";
import { CannotMove } from "../errors.ts";

export const STATEMENTS_QUERY = statement(`
  SELECT name, statement, pg_catalog.array_to_string(parameter_types::pg_catalog.oid[], ' '), from_sql::pg_catalog.text,
    (SELECT pg_catalog.bool_or(typnotnull)::pg_catalog.text FROM pg_catalog.pg_type WHERE oid = ANY (parameter_types::pg_catalog.oid[]))
  FROM pg_catalog.pg_prepared_statement() WHERE name <> '${OWN_STATEMENT_NAME}' ORDER BY from_sql DESC`);

interface PostgresPreparedStatement {
  name: string;
  text: string;
  /** The type OIDs of the parameters. */
  types: number[];
  /** Whether it was created by the SQL command PREPARE instead of a Parse message. */
  isFromSql: boolean;
  /** The bodies of its ParameterDescription and RowDescription. */
  description: string;
  /** The EXPLAIN output. It is set only if the statement uses a name that several objects have. */
  plan: string | null;
}

export interface SavedStatements {
  named: PostgresPreparedStatement[];
  /**
   * The statements whose tables now have other columns, and the views that recreate this condition on the next server.
   */
  outdated?: { statements: PostgresPreparedStatement[]; views: string[] };
  unnamed: { parse: Buffer; description: string } | null;
}

export interface StatementHistory {
  traces: SessionTraces;
  unnamed: UnnamedStatement | null;
  /**
   * Whether the session may have changed a setting that affects the parsing of literals for only a part of a request.
   */
  setsParsing: boolean;
}

/**
 * The server keeps the whole query string that contained the PREPARE, so it is safe to run again only if it has no
 * other statement.
 */
const IS_ONE_PREPARE = /^\s*prepare\s(?!\s*transaction\s)[^;]*[;\s]*$/i;
/** The SQLSTATE classes of a statement that can no longer be parsed or explained, or would return other columns. */
const IS_INVALID = /^(?:0A|2[236]|3[4F]|42)/;

/**
 * Returns the statements to prepare on the next server, or the reason why they cannot move. `rows` is the result of
 * `STATEMENTS_QUERY`.
 */
export async function checkStatements(
  queries: PostgresQueries,
  rows: string[][],
  history: StatementHistory,
): Promise<SavedStatements | CutReason> {
  const all = rows.map(([name = "", text = "", types = "", fromSql]): PostgresPreparedStatement => {
    const oids = types.split(" ").filter(Boolean).map(Number);
    return { name, text, types: oids, isFromSql: fromSql === "true", description: "", plan: null };
  });
  if (all.some(({ text, isFromSql }) => isFromSql && !IS_ONE_PREPARE.test(stripNonCode(text)))) return "not-supported";
  if (all.some(({ text }) => mayParseDifferently(text, history.traces.getParseConditions(text), history)))
    return "stale-statements";
  if (all.length === 0 && !history.unnamed) return { named: [], unnamed: null };

  const unnamedText = history.unnamed ? readCString(history.unnamed.parse, 1) : "";
  const words = new Set(
    [unnamedText, ...all.map(({ text }) => text)].flatMap((text) => listIdentifiers(text, history)),
  );
  const [unnamedResult, found, ...described] = await queries.runBatches(
    history.unnamed ? [describe("")] : [],
    [statement(AMBIGUOUS_SQL, [...words].join("\n"))],
    ...all.map(({ name }) => [describe(name)]),
  );
  if (found?.error) throw errorResponseToError(found.error);
  if (described.some((result) => isInvalid(result) && !isOutdated(result))) return "stale-statements";
  const [named, statements] = [
    all.filter((_, at) => !isOutdated(described[at])),
    all.filter((_, at) => isOutdated(described[at])),
  ];
  const hidden = statements.flatMap(({ text }) => listIdentifiers(text, history));
  const outdated = { statements, views: statements.length === 0 ? [] : await buildShadowViews(queries, hidden) };
  if (statements.length > 0 && outdated.views.length === 0) return "stale-statements";
  const ambiguous = new Set(found?.rows.flat());
  const isAmbiguous = (text: string): boolean =>
    ambiguous.size > 0 && listIdentifiers(text, history).some((word) => ambiguous.has(word));
  for (const [index, each] of all.entries()) each.description = described[index]?.description ?? "";
  const doubtful = named.filter(({ text }) => isAmbiguous(text));
  // EXPLAIN passes NULL for each parameter, which a NOT NULL domain would refuse with an error in the server's log.
  const refusesNull = new Set(rows.filter((row) => row[4] === "true").map(([name]) => name));
  if (doubtful.some(({ name }) => refusesNull.has(name))) return "stale-statements";
  const plans = doubtful.length === 0 ? [] : await queries.runBatches(...doubtful.map(explain), [CLOSE_OWN_STATEMENT]);
  if (plans.some(isInvalid)) return "stale-statements";
  for (const [index, each] of doubtful.entries()) each.plan = formatPlan(plans[index]);

  if (!history.unnamed || !unnamedResult || isInvalid(unnamedResult)) return { named, outdated, unnamed: null };
  const isRecoded = history.unnamed.changes !== history.traces.changes && /[\u0080-\u00ff]/.test(unnamedText);
  if (!isRecoded && !isAmbiguous(unnamedText) && !mayParseDifferently(unnamedText, history.unnamed, history))
    return { named, outdated, unnamed: { parse: history.unnamed.parse, description: unnamedResult.description } };
  // The unnamed statement cannot be prepared again safely. If it has already run, it is dropped and the session still
  // moves, because most sessions never use it again. A session that does use it gets an error.
  return history.unnamed.hasRun ? { named, outdated, unnamed: null } : "stale-statements";
}

/**
 * Whether a statement names something that has come to mean two objects since the statements were read. The old server
 * would have kept the first object, and the new one may have found the other. Spec: KEEP-8
 */
export async function hasBecomeAmbiguous(
  queries: PostgresQueries,
  { named, unnamed }: SavedStatements,
  traces: SessionTraces,
): Promise<boolean> {
  const texts = named.filter(({ plan }) => plan === null).map(({ text }) => text);
  if (unnamed) texts.push(readCString(unnamed.parse, 1));
  if (texts.length === 0) return false;
  const words = new Set(texts.flatMap((text) => listIdentifiers(text, { traces })));
  const [rows = []] = await queries.queryRows(statement(AMBIGUOUS_SQL, [...words].join("\n")));
  return rows.length > 0;
}

/** Whether a literal might get another value if the text were parsed now. */
function mayParseDifferently(
  text: string,
  { changes, isMidway }: ParseConditions,
  { traces, setsParsing }: StatementHistory,
): boolean {
  const mayHaveChanged = changes !== traces.changes || (isMidway && setsParsing);
  return hasUnstableLiteral(text) || (mayHaveChanged && dependsOnParsing(text));
}

function isInvalid({ error }: BatchResult): boolean {
  if (error && !IS_INVALID.test(parseErrorResponse(error).sqlState)) throw errorResponseToError(error);
  return error !== null;
}

function prepare({ name, text, types, isFromSql }: PostgresPreparedStatement): Buffer {
  return isFromSql ? statement(text) : message("P", `${name}\0${text}\0`, int16(types.length), ...types.map(int32));
}

function describe(name: string): Buffer {
  return message("D", `S${name}\0`);
}

/**
 * Returns the names in `$1` that several visible objects have. A prepared statement keeps the object that it found
 * first, even if a newer one would be found now. Tables and views are covered by their row types in `pg_type`.
 */
const AMBIGUOUS_SQL = `
  SELECT name::pg_catalog.text FROM pg_catalog.unnest(pg_catalog.string_to_array($1, pg_catalog.chr(10))::pg_catalog.name[]) name, LATERAL (
    SELECT tableoid, oid, typnamespace FROM pg_catalog.pg_type WHERE typname = name
    UNION ALL SELECT tableoid, oid, relnamespace FROM pg_catalog.pg_class WHERE relname = name AND relkind = 'S'
    UNION ALL SELECT tableoid, oid, pronamespace FROM pg_catalog.pg_proc WHERE proname = name
    OFFSET 0
  ) AS objects (class, id, schema)
  WHERE schema = ANY (ARRAY(SELECT oid FROM pg_catalog.pg_namespace WHERE nspname = ANY (pg_catalog.current_schemas(true))))
  GROUP BY name, class HAVING pg_catalog.count(*) > 1 AND pg_catalog.bool_or(id >= 16384 AND NOT EXISTS (
    SELECT FROM pg_catalog.pg_depend WHERE classid = class AND objid = id AND deptype = 'e'))`;

function listIdentifiers(text: string, { traces }: Pick<StatementHistory, "traces">): string[] {
  const plain = text.match(/[a-z_\u0080-\u00ff][\w$\u0080-\u00ff]*/gi) ?? [];
  const folded = plain.map((word) => word.replaceAll(/[A-Z]+/g, (letters) => letters.toLowerCase()));
  const quoted = [...text.matchAll(/"([^"\n]{1,63})"/g)].map(([, name = ""]) => name);
  // In some encodings, a byte of a multibyte character looks like ASCII, so non-ASCII words count only in UTF8.
  return [...folded, ...quoted].filter((word) => traces.isUnicode || !/[\u0080-\u00ff]/.test(word));
}

/** Builds an EXPLAIN VERBOSE, whose output names each object with its schema. The statement is not executed. */
function explain({ name, types }: PostgresPreparedStatement): Buffer[] {
  const values = types.length === 0 ? "" : `(${types.map(() => "NULL").join()})`;
  return [
    statement(`SELECT pg_catalog.set_config('plan_cache_mode', 'force_generic_plan', true),
      pg_catalog.set_config('jit', 'off', true)`),
    statement(`EXPLAIN (VERBOSE, COSTS OFF) EXECUTE "${name.replaceAll('"', '""')}"${values}`),
  ];
}

function formatPlan(result: BatchResult | undefined): string {
  return result?.rows.join("\n") ?? "";
}

/** Prepares the statements without executing any. Returns whether the unnamed statement was restored. */
export async function prepareAgain(
  queries: PostgresQueries,
  { named, outdated, unnamed }: SavedStatements,
): Promise<boolean> {
  if (outdated && outdated.statements.length > 0) {
    const requests = outdated.statements.map((each) => ({ prepare: prepare(each), describe: describe(each.name) }));
    if (!(await prepareOutdated(queries, outdated.views, requests))) throw new CannotMove("stale-statements");
  }
  if (named.length === 0 && !unnamed) return false;
  const doubtful = named.filter(({ plan }) => plan !== null);
  const [unnamedResult, ...results] = await queries.runBatches(
    unnamed ? [message("P", unnamed.parse), describe("")] : [],
    ...named.map((each) => [prepare(each), describe(each.name)]),
    ...doubtful.map(explain),
  );
  const isSame =
    !results.some(isInvalid) &&
    named.every(({ description }, index) => results[index]?.description === description) &&
    doubtful.every(({ plan }, index) => formatPlan(results[named.length + index]) === plan);
  if (!isSame) throw new CannotMove("stale-statements");
  if (!unnamed || unnamedResult?.description === unnamed.description) return unnamed !== null;
  await queries.runBatches([message("C", "S\0")]);
  return false;
}
