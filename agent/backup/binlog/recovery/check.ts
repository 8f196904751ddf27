/** Checks a recovered server for damage by reading every table, one at a time. */
import { stat } from "node:fs/promises";
import { runScript } from "../../../os/job.ts";
import type { Checked } from "../../recovery/driver.ts";
import { identifier, isServerRefusal, quoted, type Row, textOf } from "../../../engine/binlog/connection/connection.ts";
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
const ELSEWHERE = /Unknown storage engine '(?:FEDERATED|SPIDER|CONNECT|SPHINX|S3)'/i;

const DATABASES_SQL = `SELECT schema_name AS name FROM information_schema.schemata
  WHERE schema_name NOT IN ('information_schema', 'performance_schema') ORDER BY 1`;

/** Spec: BACKUP-6 */
export async function checkTables(server: RecoveryServer): Promise<Checked> {
  const { job, onProgress } = server.work;
  const databases = (await server.ask(DATABASES_SQL)).map(({ name }) => textOf(name));
  const checked: Checked = { databases: databases.length, tables: 0, damaged: [] };
  let crashes = 0;
  for (const database of databases) {
    for (const { table, isWide } of await tablesIn(server, database)) {
      const name = `${database}.${table}`;
      onProgress({ step: "checking", detail: name });
      checked.tables += 1;
      try {
        const detail = await damageOf(server, `${identifier(database)}.${identifier(table)}`, isWide);
        if (ELSEWHERE.test(detail)) job.warn(`${name} was not checked: its rows are not in this server`);
        else if (detail !== "") checked.damaged.push({ name, detail });
      } catch (error) {
        if (!(error instanceof ServerCrash) && !isServerRefusal(error)) throw error;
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

async function tablesIn(server: RecoveryServer, database: string): Promise<{ table: string; isWide: boolean }[]> {
  const tables = await server.ask(`SHOW FULL TABLES FROM ${identifier(database)}`);
  const where = `table_schema = ${quoted(database)}`;
  const widths = await server.ask(
    `SELECT MIN(table_name) AS name, SUM(${COLUMN_BYTES} +
        COALESCE(character_octet_length, IF(numeric_precision IS NULL AND data_type NOT REGEXP 'date|time|year', 1e9, 0))) AS bytes
      FROM information_schema.columns WHERE ${where} GROUP BY CAST(table_name AS BINARY)`,
  );
  const limits = await server.ask(
    `SELECT table_name AS name,
        IF(row_format IN ('Dynamic', 'Compact', 'Redundant'), ${MAX_INLINE_BYTES.plain}, ${MAX_INLINE_BYTES.compressed}) AS bytes
      FROM information_schema.tables WHERE ${where}`,
  );
  const byName = (rows: Row[]) => new Map(rows.map(({ name, bytes }) => [textOf(name), Number(bytes)]));
  const [widthOf, limitOf] = [byName(widths), byName(limits)];
  return tables
    .map((row) => Object.values(row).map(textOf))
    .filter(([, type]) => type !== "VIEW")
    .map(([table = ""]) => ({ table, isWide: (widthOf.get(table) ?? Infinity) > (limitOf.get(table) ?? 0) }));
}

/** Describes the damage to a table. Returns an empty string if there is none. */
async function damageOf(server: RecoveryServer, table: string, isWide: boolean): Promise<string> {
  const lines = await server.ask(`CHECK TABLE ${table}`);
  const isFault = (line: Row) =>
    /^error$/i.test(textOf(line["Msg_type"])) || (line["Msg_type"] === "status" && line["Msg_text"] !== "OK");
  if (lines.some(isFault)) return textsOf(lines, "Msg_text");
  // InnoDB's CHECK TABLE does not read overflow pages, and some engines do not support it. Those tables are read with
  // CHECKSUM TABLE.
  if (!isWide && lines.some((line) => line["Msg_type"] === "status")) return "";
  const { logFile } = server.work.place;
  const loggedBytes = (await stat(logFile)).size;
  const [sum] = await server.ask(`CHECKSUM TABLE ${table} EXTENDED`);
  const errors = (await server.ask("SHOW WARNINGS")).filter(({ Level }) => Level === "Error");
  if (errors.length > 0) return textsOf(errors, "Message");
  if (sum?.["Checksum"] === null) return "its rows cannot be read";
  if ((await stat(logFile)).size === loggedBytes) return "";
  // MariaDB truncates a value at a damaged page, and reports this only in its error log.
  const script = String.raw`tail -c "+$2" "$1" | sed -n 's/^[^[]*\[ERROR\] *//p' | head -n 1`;
  return (await runScript(server.work.job, script, [logFile, String(loggedBytes + 1)])).trim();
}

function textsOf(rows: readonly Row[], column: string): string {
  return [...new Set(rows.map((row) => textOf(row[column])))].slice(0, 3).join("; ");
}
