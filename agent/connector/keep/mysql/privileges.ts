/**
 * Probes a session's effective privileges. A session keeps the global privileges from its login, and the database
 * privileges from when it selected the database. No statement lists them, so the probes prepare statements on objects
 * that do not exist, and never execute them. A change to a privilege that is not probed takes effect with the move, as
 * with any new login. Spec: KEEP-3
 */
import { type MysqlQueries, quoteIdentifier, type MysqlQueryResult } from "./queries.ts";

const DENIED = new Set([1_044, 1_045, 1_142, 1_143, 1_227, 1_370]);
/** With these errors the server has looked for the object, so the privilege check has passed. */
const NOT_FOUND = new Set([1_049, 1_146, 1_305]);

/** Whether each probe was allowed. An entry is null if another error came first, as on a read-only server. */
export type PrivilegeProbes = (boolean | null)[];

export async function probePrivileges(queries: MysqlQueries, database: string | null): Promise<PrivilegeProbes> {
  const objects = ["interrex_no_such_database", ...(database === null ? [] : [database])].map(
    (name) => `${quoteIdentifier(name)}.interrex_no_such_object`,
  );
  const prepared = await queries.tryToPrepare([
    ...objects.flatMap((object) => [
      `SELECT 1 FROM ${object}`,
      `INSERT INTO ${object} VALUES ()`,
      `UPDATE ${object} SET n = 0`,
      `DELETE FROM ${object}`,
      `CREATE TABLE ${object} (n INT)`,
      `DO ${object}()`,
    ]),
    "SELECT 1 INTO OUTFILE 'interrex_no_such_file'",
  ]);
  // The PROCESS privilege is checked only at execution.
  const executed = await queries.tryQuery(["SELECT COUNT(*) FROM information_schema.innodb_cmp"]);
  return [...prepared, ...executed].map((result) => isGranted(result));
}

function isGranted({ error }: MysqlQueryResult): boolean | null {
  if (error === null || NOT_FOUND.has(error.code)) return true;
  return DENIED.has(error.code) ? false : null;
}

export function haveSamePrivileges(one: PrivilegeProbes, other: PrivilegeProbes): boolean {
  return one.every((has, index) => has === null || other[index] !== !has);
}
