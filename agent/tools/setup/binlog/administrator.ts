/** Runs setup's own statements on a MariaDB or MySQL server, as its administrator and over its Unix socket. */
import type { ServerFacts } from "../server.ts";
import { type Row, textOf, withConnection } from "../../../engine/binlog/connection/connection.ts";
import { passwordOf } from "../../../engine/binlog/connection/option-file.ts";
import { socketPathOf } from "../../../engine/binlog/options.ts";
import type { SetupDialect, Variables } from "./dialect.ts";

const QUESTION_MS = 10_000;

/**
 * Debian's and Ubuntu's packages authenticate this user by its Unix account. Otherwise its password is in the password
 * file.
 */
export const ADMINISTRATOR = "root";

/** Runs the statements in one session, and returns the rows of the last. */
export function ask(facts: ServerFacts, ...statements: string[]): Promise<Row[]> {
  const password = () => passwordOf(facts.passwordFile, ADMINISTRATOR);
  const target = { at: { socketPath: socketPathOf(facts) }, user: ADMINISTRATOR, password };
  return withConnection(target, async (connection) => {
    let rows: Row[] = [];
    for (const sql of statements) rows = await connection.ask(sql, QUESTION_MS);
    return rows;
  });
}

export async function variablesOf(facts: ServerFacts): Promise<Variables> {
  const rows = await ask(facts, "SHOW GLOBAL VARIABLES");
  return Object.fromEntries(rows.map((row) => [textOf(row["Variable_name"]), textOf(row["Value"])]));
}

/** Builds the command line with which the operator can run `sql`. */
export function commandFor(
  { client }: Pick<SetupDialect, "client">,
  { passwordFile }: ServerFacts,
  sql: string,
): string {
  return `${client}${passwordOf(passwordFile, ADMINISTRATOR) === "" ? "" : " -p"} -e "${sql}"`;
}
