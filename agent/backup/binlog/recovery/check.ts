/** Checks a recovered server for damage by reading every table, one at a time. */
import { stat } from "node:fs/promises";
import { runScript } from "../../../os/job.ts";
import type { TableCheckResult } from "../../recovery/driver.ts";
import {
  quoteIdentifier,
  isServerError,
  quoteString,
  type Row,
  columnText,
} from "../../../engine/binlog/connection/connection.ts";
import { type RecoveryServer, ServerCrash } from "./server.ts";

/**
 * The check gives up after this many crashes, because a damaged system tablespace would crash the server on every
 * table.
 */
const MAX_CRASHES = 10;
/**
 * The widest row that is certainly stored inline. InnoDB moves values to overflow pages only if a row fills nearly half
 * a page, or much less with compression.
 */
const MAX_INLINE_BYTES = { plain: "@@innodb_page_size / 3", compressed: "400" };
/** An upper bound on the size of a numeric or temporal value, and on any column's length prefix. */
const COLUMN_BYTES = 34;
/** The recovered server does not load the storage engines that keep their rows elsewhere. */
const REMOTE_ENGINE_ERROR = /Unknown storage engine '(?:FEDERATED|SPIDER|CONNECT|SPHINX|S3)'/i;

const DATABASES_SQL = `SELECT schema_name AS name FROM information_schema.schemata
  WHERE schema_name NOT IN ('information_schema', 'performance_schema') ORDER BY 1`;

/**
 * Reads every table of the recovered server, and lists the damaged ones. If a table crashes the server, the server is
 * started again, so that the remaining tables can still be checked. Spec: BACKUP-6
 */
export async function checkTables(server: RecoveryServer): Promise<TableCheckResult> {
  const { job, onProgress } = server.work;
  const databases = (await server.query(DATABASES_SQL)).map(({ name }) => columnText(name));
  const checked: TableCheckResult = { databases: databases.length, tables: 0, damaged: [] };
  let crashes = 0;
  for (const database of databases) {
    for (const { table, isWide } of await listTables(server, database)) {
      const name = `${database}.${table}`;
      onProgress({ step: "checking", detail: name });
      checked.tables += 1;
      try {
        const detail = await findDamage(server, `${quoteIdentifier(database)}.${quoteIdentifier(table)}`, isWide);
        if (REMOTE_ENGINE_ERROR.test(detail)) job.warn(`${name} was not checked: its rows are not in this server`);
        else if (detail !== "") checked.damaged.push({ name, detail });
      } catch (error) {
        if (!(error instanceof ServerCrash) && !isServerError(error)) throw error;
        checked.damaged.push({ name, detail: (error as Error).message });
        if (!(error instanceof ServerCrash)) continue;
        crashes += 1;
        if (
          crashes < MAX_CRASHES &&
          (await server.start().then(
            () => true,
            () => false,
          ))
        )
          continue;
        job.signal.throwIfAborted();
        job.warn(`the tables after ${name} were not checked, because the server does not keep running`);
        return checked;
      }
    }
  }
  return checked;
}

async function listTables(server: RecoveryServer, database: string): Promise<{ table: string; isWide: boolean }[]> {
  const tables = await server.query(`SHOW FULL TABLES FROM ${quoteIdentifier(database)}`);
  const where = `table_schema = ${quoteString(database)}`;
  const widths = await server.query(
    `SELECT MIN(table_name) AS name, SUM(${COLUMN_BYTES} +
        COALESCE(character_octet_length, IF(numeric_precision IS NULL AND data_type NOT REGEXP 'date|time|year', 1e9, 0))) AS bytes
      FROM information_schema.columns WHERE ${where} GROUP BY CAST(table_name AS BINARY)`,
  );
  const limits = await server.query(
    `SELECT table_name AS name,
        IF(row_format IN ('Dynamic', 'Compact', 'Redundant'), ${MAX_INLINE_BYTES.plain}, ${MAX_INLINE_BYTES.compressed}) AS bytes
      FROM information_schema.tables WHERE ${where}`,
  );
  const byName = (rows: Row[]) => new Map(rows.map(({ name, bytes }) => [columnText(name), Number(bytes)]));
  const [widthByTable, limitByTable] = [byName(widths), byName(limits)];
  return tables
    .map((row) => Object.values(row).map(columnText))
    .filter(([, type]) => type !== "VIEW")
    .map(([table = ""]) => ({ table, isWide: (widthByTable.get(table) ?? Infinity) > (limitByTable.get(table) ?? 0) }));
}

/** Describes the damage to a table. Returns an empty string if there is none. */
async function findDamage(server: RecoveryServer, table: string, isWide: boolean): Promise<string> {
  const lines = await server.query(`CHECK TABLE ${table}`);
  const isError = (line: Row) =>
    /^error$/i.test(columnText(line["Msg_type"])) || (line["Msg_type"] === "status" && line["Msg_text"] !== "OK");
  if (lines.some(isError)) return joinMessages(lines, "Msg_text");
  // The table is also read with CHECKSUM TABLE if its rows may use overflow pages, which InnoDB's CHECK TABLE does not
  // read, or if its engine does not support CHECK TABLE.
  if (!isWide && lines.some((line) => line["Msg_type"] === "status")) return "";
  const { logFile } = server.work.paths;
  const loggedBytes = (await stat(logFile)).size;
  const [sum] = await server.query(`CHECKSUM TABLE ${table} EXTENDED`);
  const errors = (await server.query("SHOW WARNINGS")).filter(({ Level }) => Level === "Error");
  if (errors.length > 0) return joinMessages(errors, "Message");
  if (sum?.["Checksum"] === null) return "its rows cannot be read";
  if ((await stat(logFile)).size === loggedBytes) return "";
  // MariaDB truncates a value at a damaged page, and reports this only in its error log.
  const script = String.raw`tail -c "+$2" "$1" | sed -n 's/^[^[]*\[ERROR\] *//p' | head -n 1`;
  return (await runScript(server.work.job, script, [logFile, String(loggedBytes + 1)])).trim();
}

function joinMessages(rows: readonly Row[], column: string): string {
  return [...new Set(rows.map((row) => columnText(row[column])))].slice(0, 3).join("; ");
}
