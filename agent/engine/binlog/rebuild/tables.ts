/** Which tables a copy of a server does not hold. Spec: PROVISION-3 */
import type { Ask } from "../conditions/table.ts";
import { codeOf, identifier, isServerRefusal, textOf } from "../connection/connection.ts";
import type { Dialect } from "../dialect.ts";

/** In a table's comment it says that a copy may lack the rows. The comment travels with every copy and backup. */
export const MAY_BE_EMPTY = "interrex: may be empty";
/** MariaDB reads a file for each table. */
export const TABLES_TIMEOUT_MS = 300_000;

/** Their rows are in files that `mariadb-backup` copies. */
const IN_FILES = ["InnoDB", "Aria", "MyISAM", "CSV", "ARCHIVE", "ROCKSDB"];
/** They have no rows on this server. */
const WITHOUT_ROWS = ["BLACKHOLE", "FEDERATED", "SPIDER", "SPHINX", "OQGRAPH", "S3", "PERFORMANCE_SCHEMA"];
/** A clone cannot even open them, whatever their comment says. */
const BROKEN_BY_CLONE = ["ARCHIVE", "MRG_MYISAM"];

const MAX_NAMED = 10;
/** ER_TABLEACCESS_DENIED_ERROR: on MariaDB the agent's account need not be allowed to read. */
const NOT_ALLOWED = 1_142;

/** With a LIMIT of its own the server's `sql_select_limit` does not apply. */
function tablesWhere(condition: string): string {
  return `SELECT table_schema AS db, table_name AS name, engine AS engine FROM information_schema.tables
    WHERE table_type NOT IN ('VIEW', 'SYSTEM VIEW', 'TEMPORARY')
      AND table_schema NOT IN ('information_schema', 'performance_schema')
      AND NOT (table_schema = 'mysql' AND table_name IN ('general_log', 'slow_log')) AND (${condition})
    ORDER BY 1, 2 LIMIT 10000000`;
}

function isOf(engines: readonly string[]): string {
  return `UPPER(engine) IN (${engines.map((name) => `'${name.toUpperCase()}'`).join()})`;
}

/**
 * The tables whose rows the tool does not copy, as `db.table (ENGINE)`. A source and its copy give the same answer. No table is
 * opened: a server logs a write of its own when it first opens a MEMORY table.
 */
export async function emptiedTables(ask: Ask, engine: Dialect["engine"], isClone: boolean): Promise<string[]> {
  const isWanted = `COALESCE(table_comment, '') NOT LIKE '%${MAY_BE_EMPTY}%'`;
  const copied = engine === "mysql" && isClone ? ["InnoDB"] : [...IN_FILES, "MRG_MYISAM"];
  const condition = `NOT ${isOf([...copied, ...WITHOUT_ROWS])} AND (${isWanted} OR ${isOf(BROKEN_BY_CLONE)})`;
  const rows = await ask(tablesWhere(condition));
  return rows.map((row) => `${textOf(row["db"])}.${textOf(row["name"])} (${textOf(row["engine"])})`);
}

/** Why no copy of a server with these tables is whole, and what to type. */
export function emptiedText(tables: readonly string[]): string {
  const remedy = `on the primary run ALTER TABLE ... ENGINE=InnoDB for each, or ALTER TABLE ... COMMENT '${MAY_BE_EMPTY}' if its rows may be lost`;
  return `a copy lacks the rows of ${named(tables)}: ${remedy}`;
}

/** The same for a server that is to be copied by its engine's own tool; null if the copy would be whole. */
export async function whyNotWhole(ask: Ask, engine: Dialect["engine"]): Promise<string | null> {
  const tables = await emptiedTables(ask, engine, true);
  return tables.length === 0 ? null : emptiedText(tables);
}

/** Reads a row of each table, and names those that lack a file, a key or their engine's plugin. Null if there is none. */
export async function whyUnreadable(ask: Ask, ignored: readonly string[] = []): Promise<string | null> {
  const unreadable: string[] = [];
  for (const row of await ask(tablesWhere(`engine IS NULL OR ${isOf(IN_FILES)}`))) {
    const parts = [textOf(row["db"]), textOf(row["name"])];
    if (ignored.includes(parts.join("."))) continue;
    try {
      await ask(`SELECT 1 FROM ${parts.map(identifier).join(".")} LIMIT 1`);
    } catch (error) {
      const found = `${parts.join(".")} (${(error as Error).message})`;
      // The session is lost, perhaps because this table has ended the server.
      if (!isServerRefusal(error)) throw new Error(`the copy's server did not read ${found}`, { cause: error });
      if (codeOf(error) === NOT_ALLOWED) continue;
      unreadable.push(unreadable.length === 0 ? found : parts.join("."));
    }
  }
  if (unreadable.length === 0) return null;
  const remedy =
    "give this host the source's encryption keys and plugins, or repair or drop these tables on the primary";
  return `this host cannot read ${named(unreadable)} in the copy: ${remedy}`;
}

export function named(names: readonly string[]): string {
  const more = names.length > MAX_NAMED ? ` and ${names.length - MAX_NAMED} more` : "";
  return names.slice(0, MAX_NAMED).join(", ") + more;
}

/** `./shop/order@0020lines#P#p0.ibd` belongs to `shop.order lines`. A file of no table keeps its name. */
export function tableOfFile(path: string): string {
  const [, db, name] = /([^/]*[^/.])\/([^/#.]+)(?:#[^/.]*)?\.\w+$/.exec(path) ?? [];
  if (db === undefined || name === undefined) return path;
  return `${db}.${name}`.replaceAll(/@([0-9a-f]{4})/g, (_, hex: string) =>
    String.fromCodePoint(Number.parseInt(hex, 16)),
  );
}
