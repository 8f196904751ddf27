/** Which tables a copy of a server does not hold. Spec: PROVISION-3 */
import { codeOf, identifier, isServerRefusal, textOf, type Ask } from "../connection/connection.ts";
import type { BinlogEngine } from "../settings.ts";

/** In a table's comment it says that a copy may lack the rows. The comment travels with every copy and backup. */
export const MAY_BE_EMPTY = "interrex: may be empty";
/** MariaDB reads a file for each table. */
export const TABLES_TIMEOUT_MS = 300_000;

/** Their rows are in files that `mariadb-backup` copies. */
const IN_FILES = ["InnoDB", "Aria", "MyISAM", "CSV", "ARCHIVE", "ROCKSDB"];
/** They have no rows on this server. */
export const WITHOUT_ROWS = ["BLACKHOLE", "FEDERATED", "SPIDER", "SPHINX", "OQGRAPH", "S3", "PERFORMANCE_SCHEMA"];
/** A clone cannot even open them, whatever their comment says. */
const BROKEN_BY_CLONE = new Set(["ARCHIVE", "MRG_MYISAM"]);

const MAX_NAMED = 10;
/** ER_TABLEACCESS_DENIED_ERROR: on MariaDB the agent's account need not be allowed to read. */
const NOT_ALLOWED = 1_142;

/** With a LIMIT of its own the server's `sql_select_limit` does not apply. */
function tablesWhere(condition: string): string {
  return `SELECT table_schema AS db, table_name AS name, engine AS engine, table_comment AS comment
    FROM information_schema.tables
    WHERE table_type NOT IN ('VIEW', 'SYSTEM VIEW', 'TEMPORARY')
      AND table_schema NOT IN ('information_schema', 'performance_schema')
      AND NOT (table_schema = 'mysql' AND table_name IN ('general_log', 'slow_log')) AND (${condition})
    ORDER BY 1, 2 LIMIT 10000000`;
}

export function isOf(engines: readonly string[]): string {
  return `UPPER(engine) IN (${engines.map((name) => `'${name.toUpperCase()}'`).join()})`;
}

export interface EmptiedTable {
  /** `db.table` */
  name: string;
  engine: string;
  /** `allowed`: by its comment. `volatile`: any restart empties it, too. `lost`: neither. */
  rows: "allowed" | "volatile" | "lost";
}

/**
 * The tables whose rows the tool does not copy. A source and its copy give the same answer. No table is opened: a server logs a
 * write of its own when it first opens a MEMORY table.
 */
export async function emptiedTables(ask: Ask, engine: BinlogEngine, isClone: boolean): Promise<EmptiedTable[]> {
  const copied = engine === "mysql" && isClone ? ["InnoDB"] : [...IN_FILES, "MRG_MYISAM"];
  return (await ask(tablesWhere(`NOT ${isOf([...copied, ...WITHOUT_ROWS])}`))).map((row) => {
    const table = { name: `${textOf(row["db"])}.${textOf(row["name"])}`, engine: textOf(row["engine"]) };
    const kind = table.engine.toUpperCase();
    const isAllowed = textOf(row["comment"]).toLowerCase().includes(MAY_BE_EMPTY) && !BROKEN_BY_CLONE.has(kind);
    return Object.assign(table, { rows: isAllowed ? "allowed" : kind === "MEMORY" ? "volatile" : "lost" } as const);
  });
}

/** Each as `db.table (ENGINE)`. */
export function tablesWith(rows: EmptiedTable["rows"], tables: readonly EmptiedTable[]): string[] {
  return tables.filter((table) => table.rows === rows).map(({ name, engine }) => `${name} (${engine})`);
}

/** Null if there is nothing to warn of. */
export function volatileText(tables: readonly EmptiedTable[]): string | null {
  const names = tablesWith("volatile", tables);
  if (names.length === 0) return null;
  return `no backup or copy has the rows of ${named(names)}: a MEMORY table is empty after any restart`;
}

/** Why no copy of a server with these tables is whole, and what to type; null if it is. */
export function whyNotWhole(tables: readonly EmptiedTable[]): string | null {
  const names = tablesWith("lost", tables);
  const remedy = `on the primary run ALTER TABLE ... ENGINE=InnoDB for each, or ALTER TABLE ... COMMENT '${MAY_BE_EMPTY}' if its rows may be lost`;
  return names.length === 0 ? null : `a copy lacks the rows of ${named(names)}: ${remedy}`;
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
