/** Asks an idle session of MariaDB or MySQL for its state, and gives that to another. Spec: KEEP-1, KEEP-3 */
import { randomBytes } from "node:crypto";
import type { CutReason } from "#shared/domain/kept-sessions.ts";
import { CannotMove } from "../keeper.ts";
import { STATUS } from "./answer.ts";
import { COM } from "./packets.ts";
import { literal, type Questions, quoted } from "./questions.ts";
import type { Statement } from "./statements.ts";
import {
  askUserVariables,
  PLAIN,
  restoreSystemVariables,
  type SystemVariables,
  valuesIn,
  type VariableReader,
} from "./variables.ts";

const BENDING = Object.keys(PLAIN);
const MAKE_PLAIN = setting(Object.entries(PLAIN));
const NO_SUCH_TABLE = 1_146;

/** Counters of statements that leave something behind which no server lists. They say "ever did", not "still has". */
const TRACES: Record<string, CutReason> = {
  Com_create_temporary_table: "temporary-objects",
  Com_create_sequence: "temporary-objects",
  Com_ha_open: "cursors",
  Com_flush: "locks",
  Com_backup: "locks",
  Com_backup_lock: "locks",
  Com_lock_instance: "locks",
};
const COUNTERS = [...Object.keys(TRACES), "Com_create_table", "Com_lock_tables", "Com_prepare_sql", "Com_dealloc_sql"];

export interface SessionState {
  database: string | null;
  /** As SET ROLE takes it. */
  role: string;
  system: SystemVariables;
  userVariables: string[];
  /** The statement that gives back what was made plain, the last insert id, and a clock that the session has stopped. */
  last: string;
}

function setting(values: [string, string | null][]): string {
  return `SET ${values.map(([name, value]) => `@@session.${name} = ${literal(value)}`).join(", ")}`;
}

/** The state of an idle session, or why it stays. Throws if it cannot move and has been changed. */
export async function askState(
  questions: Questions,
  variables: VariableReader,
  tablesCreated: number,
): Promise<SessionState | CutReason> {
  // An error has no flags, and its statement may have begun a transaction.
  const [ping] = await questions.ask("a ping", [Buffer.of(COM.ping)]);
  if (!ping || (ping.status & STATUS.inTransaction) !== 0) return "busy";
  const mark = randomBytes(6).readUIntLE(0, 6).toString();
  const asked = [mark, "@@timestamp", ...BENDING.map((name) => `@@session.${name}`)];
  const sql = `SELECT ${asked.map((each) => `CAST(CONVERT(${each} USING ascii) AS BINARY)`).join(", ")} LIMIT 1`;
  const [[echo, timestamp = null, ...values] = []] = await questions.rows("the reading of settings", sql);
  if (echo !== mark) throw new Error("the session was not idle");
  const bent = BENDING.map((name, index): [string, string | null] => [name, values[index] ?? null]);
  const staysFor = await obstacle(questions, tablesCreated);
  if (staysFor !== null) {
    await questions.ask("SET", [setting(bent)]);
    return staysFor;
  }
  const system = await variables.read(questions);
  const userVariables = await askUserVariables(questions);
  // Only releasing named locks tells whether there are any. A session that has one cannot move anyway.
  const last =
    "SELECT DATABASE(), CURRENT_ROLE(), CONVERT(@@timestamp USING ascii), @@last_insert_id, RELEASE_ALL_LOCKS()";
  const [[database = null, role = null, later, insertId = null, locks] = []] = await questions.rows(
    "RELEASE_ALL_LOCKS()",
    last,
  );
  if (locks !== "0") throw new CannotMove("locks");
  bent.push(["last_insert_id", insertId]);
  if (later === timestamp) bent.push(["timestamp", timestamp]);
  const roles = role !== null && questions.dialect.isMariadb ? quoted(role) : (role ?? "NONE");
  return { database, role: roles, system, userVariables, last: setting(bent) };
}

/** Makes the session plain, and looks for what cannot move. */
async function obstacle(questions: Questions, tablesCreated: number): Promise<CutReason | null> {
  const sql = `SHOW SESSION STATUS WHERE variable_name IN ('${COUNTERS.join("', '")}')`;
  const counters = valuesIn((await questions.ask("SHOW STATUS", [MAKE_PLAIN, sql]))[1]);
  if (!counters.has("Com_lock_tables")) throw new Error("the server does not show the session's counters");
  const count = (name: string): number => Number(counters.get(name) ?? 0);
  const trace = Object.entries(TRACES).find(([name]) => count(name) > 0);
  if (trace) return trace[1];
  // MySQL has one counter for both kinds of table.
  if (!questions.dialect.isMariadb && count("Com_create_table") > tablesCreated) return "temporary-objects";
  if (count("Com_prepare_sql") > count("Com_dealloc_sql")) return "not-supported";
  if (count("Com_lock_tables") === 0) return null;
  // Under LOCK TABLES the server says that a table is not locked, before it looks for it.
  const [probe] = await questions.attempt(["SELECT 1 FROM interrex_no_such_table"]);
  return probe?.error?.code === NO_SUCH_TABLE ? null : "locks";
}

/** Gives a new session this state. Nothing of the client's is executed. */
export async function restoreState(
  questions: Questions,
  variables: VariableReader,
  state: SessionState,
): Promise<void> {
  // The role may be what allows the rest.
  await questions.ask("SET ROLE", [MAKE_PLAIN, `SET ROLE ${state.role}`]);
  const use = state.database === null ? [] : [Buffer.concat([Buffer.of(COM.initDb), Buffer.from(state.database)])];
  await questions.ask("the choice of the database, or a user variable", [...use, ...state.userVariables]);
  await restoreSystemVariables(questions, state.system, await variables.read(questions));
  await questions.ask("SET", [state.last]);
}

export async function prepareAgain(questions: Questions, statements: Statement[]): Promise<void> {
  const requests = statements.map(({ request }) => {
    if (!request) throw new CannotMove("too-large");
    return request;
  });
  const replies = await questions.ask("the preparation of a statement", requests);
  for (const [index, statement] of statements.entries()) {
    statement.serverId = replies[index]?.statementId ?? 0;
    statement.serverHasTypes = false;
  }
}
