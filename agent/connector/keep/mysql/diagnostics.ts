/**
 * Saves and restores what a statement leaves for the next one: FOUND_ROWS(), ROW_COUNT() and the warnings.
 * Spec: KEEP-1, KEEP-3
 */
import { COM } from "../../protocol/mysql-packets.ts";
import type { Loss } from "./losses.ts";
import { OWN_VARIABLE, type MysqlQueries } from "./queries.ts";

/** To restore FOUND_ROWS(), the server has to generate that many rows, so larger values are given up. */
const MAX_FOUND_ROWS = 10_000;
const TEN_ROWS = `(SELECT 0${" UNION ALL SELECT 0".repeat(9)})`;

/**
 * Stores ROW_COUNT() and whether there are warnings in a user variable. It must be the first query of a save: a SELECT
 * would change FOUND_ROWS(), and on MySQL reading FOUND_ROWS() raises a warning.
 */
export const CAPTURE_DIAGNOSTICS_SQL = `SET @${OWN_VARIABLE} = 2 * (ROW_COUNT() + 1) + (@@warning_count > 0)`;
/** The expressions that the second query of a save must select. */
export const DIAGNOSTICS_COLUMNS = ["FOUND_ROWS()", `@${OWN_VARIABLE}`];

export interface Diagnostics {
  foundRows: number;
  rowCount: number;
  hasWarnings: boolean;
}

export function parseDiagnostics([foundRows, packed]: (string | null)[]): Diagnostics {
  return {
    foundRows: Number(foundRows),
    rowCount: Math.floor(Number(packed) / 2) - 1,
    hasWarnings: Number(packed) % 2 > 0,
  };
}

/**
 * This must run last, because any later query overwrites the values. Resolves with the values that could not be
 * restored.
 */
export async function restoreDiagnostics(queries: MysqlQueries, saved: Diagnostics): Promise<Loss[]> {
  // SELECT INTO is the only statement without side effects that sets ROW_COUNT() to 1. On MySQL it must find a row.
  const isInto = saved.rowCount === 1;
  const minRows = Number(isInto && !queries.dialect.isMariadb);
  const rows = saved.foundRows > MAX_FOUND_ROWS ? 1 : Math.max(saved.foundRows, minRows);
  const sql = buildFoundRowsQuery(rows, isInto);
  const ping = saved.rowCount === 0 ? [Buffer.of(COM.ping)] : [];
  // MySQL warns about SQL_CALC_FOUND_ROWS when it parses the statement. Executing it as a prepared statement clears
  // that warning.
  const [result] = await (rows > 1 && !queries.dialect.isMariadb
    ? queries.tryPreparedQuery(sql, ping)
    : queries.tryQuery([sql, ...ping]));
  const lost: [Loss, boolean][] = [
    ["FOUND_ROWS()", rows !== saved.foundRows],
    ["ROW_COUNT()", saved.rowCount > 1],
    ["the warnings", saved.hasWarnings],
  ];
  return lost.filter(([, isLost]) => isLost || result?.error !== null).map(([loss]) => loss);
}

/** Builds a query after which FOUND_ROWS() returns `rows`. */
function buildFoundRowsQuery(rows: number, isInto: boolean): string {
  if (isInto && rows === 0) return `SELECT MAX(NULL) INTO @${OWN_VARIABLE} FROM (SELECT 0) t WHERE 0`;
  const selectList = isInto ? `NULL INTO @${OWN_VARIABLE}` : "1";
  if (rows > 1)
    return `SELECT SQL_CALC_FOUND_ROWS ${selectList} FROM ${buildDerivedTable(rows)} LIMIT ${Number(isInto)}`;
  return `SELECT ${selectList} FROM (SELECT 0) t LIMIT ${rows}`;
}

function buildDerivedTable(rows: number): string {
  const factors = Array.from(String(rows - 1), (_, digit) => `${TEN_ROWS} t${digit}`);
  return `(SELECT 0 FROM ${factors.join(", ")} LIMIT ${rows}) t`;
}
