/**
 * Finds the tables whose rows a copy of a server does not contain. MySQL's clone copies only InnoDB tables, and no tool
 * copies MEMORY tables, yet the tools report success.
 *
 * A copy that would lose rows is refused, because after a mere warning a member with empty tables could be promoted.
 * The operator allows an exception in the table's comment, not in agent.toml, where the list would have to agree on all
 * hosts. The agent does not copy the omitted tables itself, because that would lock the source for as long as it takes.
 * Spec: PROVISION-3
 */
import { getErrorCode, quoteIdentifier, isServerError, columnText, type QueryFn } from "../connection/connection.ts";
import type { BinlogEngine } from "../settings.ts";

/** In a table's comment, this marker allows a copy to omit the rows. The comment is part of every copy and backup. */
export const MAY_BE_EMPTY = "interrex: may be empty";
/** Listing tables can be slow, because MariaDB reads a file for each table. */
export const TABLES_TIMEOUT_MS = 300_000;

/** The storage engines whose rows are in files that `mariadb-backup` copies. */
const FILE_BASED_ENGINES = ["InnoDB", "Aria", "MyISAM", "CSV", "ARCHIVE", "ROCKSDB"];
/** The storage engines that store no rows on this server. */
export const ROWLESS_ENGINES = ["BLACKHOLE", "FEDERATED", "SPIDER", "SPHINX", "OQGRAPH", "S3", "PERFORMANCE_SCHEMA"];
/** After a clone, tables of these engines cannot even be opened, so `MAY_BE_EMPTY` in their comment is ignored. */
const BROKEN_BY_CLONE = new Set(["ARCHIVE", "MRG_MYISAM"]);

const MAX_NAMED = 10;
/** ER_TABLEACCESS_DENIED_ERROR. On MariaDB the agent's account does not need the SELECT privilege. */
const NOT_ALLOWED = 1_142;

/** The explicit LIMIT overrides the server's `sql_select_limit`. */
function listTablesSql(condition: string): string {
  return `SELECT table_schema AS db, table_name AS name, engine AS engine, table_comment AS comment
    FROM information_schema.tables
    WHERE table_type NOT IN ('VIEW', 'SYSTEM VIEW', 'TEMPORARY')
      AND table_schema NOT IN ('information_schema', 'performance_schema')
      AND NOT (table_schema = 'mysql' AND table_name IN ('general_log', 'slow_log')) AND (${condition})
    ORDER BY 1, 2 LIMIT 10000000`;
}

export function hasEngineSql(engines: readonly string[]): string {
  return `UPPER(engine) IN (${engines.map((name) => `'${name.toUpperCase()}'`).join()})`;
}

export interface EmptiedTable {
  /** `db.table` */
  name: string;
  engine: string;
  /**
   * `allowed`: the table's comment permits the loss. `volatile`: every restart empties the table anyway. `lost`:
   * neither applies.
   */
  rows: "allowed" | "volatile" | "lost";
}

/**
 * Lists the tables whose rows the copy tool omits. A source and its copy give the same result. No table is opened,
 * because a server logs a local write when it first opens a MEMORY table.
 */
export async function findEmptiedTables(
  query: QueryFn,
  engine: BinlogEngine,
  isClone: boolean,
): Promise<EmptiedTable[]> {
  const copied = engine === "mysql" && isClone ? ["InnoDB"] : [...FILE_BASED_ENGINES, "MRG_MYISAM"];
  return (await query(listTablesSql(`NOT ${hasEngineSql([...copied, ...ROWLESS_ENGINES])}`))).map((row) => {
    const table = { name: `${columnText(row["db"])}.${columnText(row["name"])}`, engine: columnText(row["engine"]) };
    const kind = table.engine.toUpperCase();
    const isAllowed = columnText(row["comment"]).toLowerCase().includes(MAY_BE_EMPTY) && !BROKEN_BY_CLONE.has(kind);
    return Object.assign(table, { rows: isAllowed ? "allowed" : kind === "MEMORY" ? "volatile" : "lost" } as const);
  });
}

/** Lists the tables of one category, each as `db.table (ENGINE)`. */
export function formatTablesWith(rows: EmptiedTable["rows"], tables: readonly EmptiedTable[]): string[] {
  return tables.filter((table) => table.rows === rows).map(({ name, engine }) => `${name} (${engine})`);
}

/** Returns a warning about MEMORY tables, or null if there are none. */
export function formatVolatileWarning(tables: readonly EmptiedTable[]): string | null {
  const names = formatTablesWith("volatile", tables);
  if (names.length === 0) return null;
  return `no backup or copy has the rows of ${formatNameList(names)}: a MEMORY table is empty after any restart`;
}

/**
 * Returns why a copy of a server with these tables would be incomplete, with the remedy, or null if it would be
 * complete.
 */
export function whyCopyIncomplete(tables: readonly EmptiedTable[]): string | null {
  const names = formatTablesWith("lost", tables);
  const remedy = `on the primary run ALTER TABLE ... ENGINE=InnoDB for each, or ALTER TABLE ... COMMENT '${MAY_BE_EMPTY}' if its rows may be lost`;
  return names.length === 0 ? null : `a copy lacks the rows of ${formatNameList(names)}: ${remedy}`;
}

/**
 * Reads a row from each table, and names the tables that are missing a file, an encryption key or their engine's
 * plugin. Returns null if all are readable. Spec: PROVISION-3
 */
export async function whyUnreadable(query: QueryFn, ignored: readonly string[] = []): Promise<string | null> {
  const unreadable: string[] = [];
  for (const row of await query(listTablesSql(`engine IS NULL OR ${hasEngineSql(FILE_BASED_ENGINES)}`))) {
    const parts = [columnText(row["db"]), columnText(row["name"])];
    if (ignored.includes(parts.join("."))) continue;
    try {
      await query(`SELECT 1 FROM ${parts.map(quoteIdentifier).join(".")} LIMIT 1`);
    } catch (error) {
      const found = `${parts.join(".")} (${(error as Error).message})`;
      // The connection was lost, perhaps because reading this table crashed the server.
      if (!isServerError(error)) throw new Error(`the copy's server did not read ${found}`, { cause: error });
      if (getErrorCode(error) === NOT_ALLOWED) continue;
      unreadable.push(unreadable.length === 0 ? found : parts.join("."));
    }
  }
  if (unreadable.length === 0) return null;
  const remedy =
    "give this host the source's encryption keys and plugins, or repair or drop these tables on the primary";
  return `this host cannot read ${formatNameList(unreadable)} in the copy: ${remedy}`;
}

export function formatNameList(names: readonly string[]): string {
  const more = names.length > MAX_NAMED ? ` and ${names.length - MAX_NAMED} more` : "";
  return names.slice(0, MAX_NAMED).join(", ") + more;
}

/**
 * Decodes a file's path to its table: `./shop/order@0020lines#P#p0.ibd` becomes `shop.order lines`. Any other path is
 * returned unchanged.
 */
export function decodeTableName(path: string): string {
  const [, db, name] = /([^/]*[^/.])\/([^/#.]+)(?:#[^/.]*)?\.\w+$/.exec(path) ?? [];
  if (db === undefined || name === undefined) return path;
  return `${db}.${name}`.replaceAll(/@([0-9a-f]{4})/g, (_, hex: string) =>
    String.fromCodePoint(Number.parseInt(hex, 16)),
  );
}
