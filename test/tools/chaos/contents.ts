/** Reads all that a server has in the run's database. */
import { createHash } from "node:crypto";
import type { EngineName } from "#shared/domain/position.ts";
import type { Contents } from "./history.ts";
import type { Query } from "../../support/harness/hosts/session.ts";

/** Without those whose rows may be lost, and without sequences, which a replica has ahead of its primary. */
const TABLES = {
  postgres: String.raw`SELECT oid::regclass::text AS name FROM pg_class
    WHERE relnamespace = 'public'::regnamespace AND relkind IN ('r', 'p', 'v', 'm') AND relname NOT LIKE 'brief\_%'`,
  binlog: String.raw`SELECT CONCAT(CHAR(96 USING utf8mb4), table_name, CHAR(96 USING utf8mb4)) AS name FROM information_schema.tables
    WHERE table_schema = 'app' AND table_type <> 'SEQUENCE' AND table_name NOT LIKE 'brief\_%'`,
};

const md5 = (text: string): string => createHash("md5").update(text).digest("hex");

export async function contentsOf(engine: EngineName, query: Query): Promise<Contents> {
  const ids = new Set<number>();
  const checksums: Contents["checksums"] = {};
  for (const table of await query(TABLES[engine === "postgres" ? engine : "binlog"])) {
    const name = String(table["name"]);
    const rows = await query(`SELECT * FROM ${name}`);
    const lines = rows.map((row) => JSON.stringify(row)).toSorted();
    checksums[name] = `${rows.length} rows, ${md5(lines.join("\n"))}`;
    for (const { id, ...rest } of rows)
      if (typeof id === "number" && (!("body" in rest) || rest["body"] === md5(String(id)))) ids.add(id);
  }
  return { ids: [...ids], checksums };
}
