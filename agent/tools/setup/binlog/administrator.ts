/** Runs setup's own statements on a MariaDB or MySQL server, as its administrator and over its Unix socket. */
import type { ServerFacts } from "../server.ts";
import { type Row, columnText, withConnection } from "../../../engine/binlog/connection/connection.ts";
import { readPassword } from "../../../engine/binlog/connection/option-file.ts";
import { getSocketPath } from "../../../engine/binlog/options.ts";
import type { SetupDialect, GlobalVariables } from "./dialect.ts";

const QUERY_TIMEOUT_MS = 10_000;

/**
 * Debian's and Ubuntu's packages authenticate this user by its Unix account. Otherwise its password is in the password
 * file.
 */
export const ADMINISTRATOR = "root";

/** Runs the statements in one session, and returns the rows of the last. */
export function queryAsAdmin(facts: ServerFacts, ...statements: string[]): Promise<Row[]> {
  const password = () => readPassword(facts.passwordFile, ADMINISTRATOR);
  const target = { at: { socketPath: getSocketPath(facts) }, user: ADMINISTRATOR, password };
  return withConnection(target, async (connection) => {
    let rows: Row[] = [];
    for (const sql of statements) rows = await connection.query(sql, QUERY_TIMEOUT_MS);
    return rows;
  });
}

export async function queryGlobalVariables(facts: ServerFacts): Promise<GlobalVariables> {
  const rows = await queryAsAdmin(facts, "SHOW GLOBAL VARIABLES");
  return Object.fromEntries(rows.map((row) => [columnText(row["Variable_name"]), columnText(row["Value"])]));
}

/** Builds the command line with which the operator can run `sql`. */
export function formatClientCommand(
  { client }: Pick<SetupDialect, "client">,
  { passwordFile }: ServerFacts,
  sql: string,
): string {
  return `${client}${readPassword(passwordFile, ADMINISTRATOR) === "" ? "" : " -p"} -e "${sql}"`;
}
