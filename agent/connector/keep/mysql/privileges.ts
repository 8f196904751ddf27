/**
 * A session keeps the global privileges of its login, and those on its database from when it chose that. No statement lists them, so
 * they are tried on objects that do not exist, in statements that are prepared and never executed. Spec: KEEP-3
 */
import { type Questions, quoted, type Reply } from "./questions.ts";

const DENIED = new Set([1_044, 1_045, 1_142, 1_143, 1_227, 1_370]);
/** The server has looked for the object. */
const NOT_FOUND = new Set([1_049, 1_146, 1_305]);

/** Null if another error has come first, as on a server that is read-only. */
export type Privileges = (boolean | null)[];

export async function askPrivileges(questions: Questions, database: string | null): Promise<Privileges> {
  const objects = ["interrex_no_such_database", ...(database === null ? [] : [database])].map(
    (name) => `${quoted(name)}.interrex_no_such_object`,
  );
  const prepared = await questions.tryToPrepare([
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
  // PROCESS is checked at the execution only.
  const executed = await questions.attempt(["SELECT COUNT(*) FROM information_schema.innodb_cmp"]);
  return [...prepared, ...executed].map((reply) => isGranted(reply));
}

function isGranted({ error }: Reply): boolean | null {
  if (error === null || NOT_FOUND.has(error.code)) return true;
  return DENIED.has(error.code) ? false : null;
}

export function areAlike(one: Privileges, other: Privileges): boolean {
  return one.every((has, index) => has === null || other[index] !== !has);
}
