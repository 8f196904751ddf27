/**
 * Finds tablespaces outside the data directory. The clone plugin writes such a tablespace to the same path, and fails
 * if the file exists.
 */
import { columnText, type QueryFn } from "../binlog/connection/connection.ts";
import { formatNameList } from "../binlog/rebuild/tables.ts";

export const TABLESPACE_REMEDY =
  "on the primary run ALTER TABLE ... TABLESPACE = innodb_system and then TABLESPACE = innodb_file_per_table for each table there, and DROP TABLESPACE for a general one";

/** Undo tablespaces are excluded, because they are copied into the data directory. */
const OUTSIDE_SQL = `SELECT t.name AS name, f.path AS path
  FROM information_schema.innodb_datafiles f JOIN information_schema.innodb_tablespaces_brief t ON t.space = f.space
  WHERE f.path LIKE '/%.ibd' AND LEFT(f.path, CHAR_LENGTH(@@datadir)) <> @@datadir ORDER BY 1 LIMIT 1000`;

/** Returns a message that names the tablespaces, or null if there are none. */
export async function describeExternalTablespaces(query: QueryFn): Promise<string | null> {
  const names = (await query(OUTSIDE_SQL)).map(
    (row) => `${columnText(row["name"]).replace("/", ".")} (${columnText(row["path"])})`,
  );
  return names.length === 0
    ? null
    : `the clone plugin cannot copy ${formatNameList(names)}, outside the data directory, on a host that has these files`;
}
