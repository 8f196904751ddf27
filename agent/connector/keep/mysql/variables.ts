/** Reads a session's system and user variables, and gives them to another. Spec: KEEP-1 */
import { CannotMove } from "../keeper.ts";
import { SharedAnswers } from "../shared-answers.ts";
import { failureIn, intAt } from "./packets.ts";
import { literal, type Questions, quoted, type Reply } from "./questions.ts";

const MAX_USER_VARIABLES = 1_000;
/** MariaDB lists no more of a name. */
const MAX_NAME_LENGTH = 64;

/** Settings that would bend the connector's questions or their answers, with the values that it needs meanwhile. */
export const PLAIN = {
  character_set_client: "utf8mb4",
  character_set_results: "utf8mb4",
  sql_select_limit: "18446744073709551615",
};
/** They describe the server, the connection or the last statement. `last_insert_id` moves apart from the others. */
const NOT_COPIED =
  /^(?:timestamp|server_id|pseudo_thread_id|rand_seed\d|identity|last_insert_id|(?:warning|error)_count|last_gtid|gtid_seq_no|in_transaction|statement_id|(?:character_set|collation)_database)$/;
/** They decide what a statement means, and so move even where the session has only followed its server's default. */
const ALWAYS_COPIED = [
  "autocommit",
  "sql_mode",
  "time_zone",
  "tx_isolation",
  "tx_read_only",
  "transaction_isolation",
  "transaction_read_only",
  "character_set_connection",
  "collation_connection",
  "foreign_key_checks",
  "unique_checks",
  "sql_safe_updates",
  "sql_big_selects",
  "group_concat_max_len",
  "lc_time_names",
];
/** The variable is global, or read-only: no session has set it. */
const NOT_OF_SESSIONS = new Set([1_229, 1_238, 1_621]);

const IS_GLOBAL = 1_238;
/** About as long as the sessions of a switch take to leave or arrive. */
const SHARED_FOR_MS = 5_000;

export interface SystemVariables {
  session: ReadonlyMap<string, string | null>;
  /** Those whose value is not the server's default. */
  own: ReadonlySet<string>;
}

/**
 * One for each connector. SHOW VARIABLES has some 600 rows, and would be most of a move. So a session is asked for a digest of its
 * variables, and only the first one with each digest for the list.
 */
export class VariableReader {
  readonly #digestQueries = new SharedAnswers<string>(SHARED_FOR_MS);
  readonly #lists = new SharedAnswers<SystemVariables>(SHARED_FOR_MS);

  async read(questions: Questions): Promise<SystemVariables> {
    const { member } = questions;
    const [reply] = await questions.attempt([await this.#digestQueries.get(member, () => digestQuery(questions))]);
    const digest = reply?.rows[0]?.[0];
    // The account may lack the right to read one of them.
    if (!digest) return listVariables(questions);
    return this.#lists.get(`${member} ${digest}`, () => listVariables(questions));
  }
}

/** No list says on both engines which variables a session has of its own, so each is tried. */
async function digestQuery(questions: Questions): Promise<string> {
  const [list] = await questions.ask("SHOW VARIABLES", ["SHOW SESSION VARIABLES"]);
  const all = [...copiedIn(list).keys()].map((name) => `@@session.${quoted(name)}`);
  const replies = await questions.attempt(all.map((variable) => `DO ${variable}`));
  const own = all.filter((_, index) => replies[index]?.error?.code !== IS_GLOBAL);
  return `SELECT SHA2(CONCAT(_binary ' ', ${own.map((variable) => `QUOTE(${variable})`).join(",")}), 256)`;
}

async function listVariables(questions: Questions): Promise<SystemVariables> {
  const replies = await questions.ask("SHOW VARIABLES", ["SHOW SESSION VARIABLES", "SHOW GLOBAL VARIABLES"]);
  const [session, global] = [copiedIn(replies[0]), valuesIn(replies[1])];
  return { session, own: new Set([...session.keys()].filter((name) => session.get(name) !== global.get(name))) };
}

function copiedIn(reply: Reply | undefined): Map<string, string | null> {
  return new Map([...valuesIn(reply)].filter(([name]) => !NOT_COPIED.test(name) && !(name in PLAIN)));
}

export function valuesIn(reply: Reply | undefined): Map<string, string | null> {
  return new Map(reply?.rows.map(([name, value]) => [name ?? "", value ?? null]));
}

/** Copies what differs between the two sessions, unless each only follows its own server's default. */
export async function restoreSystemVariables(
  questions: Questions,
  was: SystemVariables,
  now: SystemVariables,
): Promise<void> {
  const differing = [...was.own, ...now.own].filter((name) => was.session.get(name) !== now.session.get(name));
  const copied = [...new Set([...ALWAYS_COPIED, ...differing])].filter((name) => was.session.has(name)).toSorted();
  // In the order of the alphabet a collation follows its character set, and sql_big_selects max_join_size, as they must.
  const replies = await questions.attempt(
    copied.map((name) => `SET @@session.${quoted(name)} = ${literal(was.session.get(name) ?? null)}`),
  );
  for (const [index, { error }] of replies.entries())
    if (error && !NOT_OF_SESSIONS.has(error.code)) throw failureIn(error.payload, `SET ${copied[index]}`);
}

/** The statements that set the session's user variables. */
export async function askUserVariables(questions: Questions): Promise<string[]> {
  const names = await userVariableNames(questions);
  if (names.length > MAX_USER_VARIABLES || names.some((name) => name.length >= MAX_NAME_LENGTH))
    throw new CannotMove("too-large");
  const variables = names.map((name) => `@${quoted(name)}`);
  const texts = variables.map((it) => `SELECT ${it}, HEX(${it}), CHARSET(${it}), COLLATION(${it})`);
  const replies = await questions.ask("the reading of user variables", texts);
  return replies.map((reply, index) => `SET ${variables[index]} = ${expressionFor(reply)}`);
}

async function userVariableNames(questions: Questions): Promise<string[]> {
  // The connector's own variable shows that the list works.
  const own = "interrex_keep_sessions";
  const [list, remedy] = questions.dialect.isMariadb
    ? ["information_schema.user_variables", "install the plugin user_variables"]
    : [
        "performance_schema.user_variables_by_thread WHERE thread_id = PS_CURRENT_THREAD_ID()",
        "turn performance_schema on, and GRANT SELECT ON performance_schema.user_variables_by_thread to the account",
      ];
  const [, reply] = await questions.attempt([`SET @${own} = 1`, `SELECT variable_name FROM ${list}`]);
  const names = reply?.rows.map(([name]) => name ?? "") ?? [];
  if (!names.includes(own)) throw new Error(`its user variables cannot be listed: ${remedy}`);
  return names.filter((name) => name !== own);
}

const [LONG, DOUBLE, LONGLONG, DECIMAL] = [3, 5, 8, 246];
const UNSIGNED = 0x20;

/** With the same type, character set and collation. */
function expressionFor({ columns: [column], rows: [row = []] }: Reply): string {
  const [value = null, hex, charset, collation] = row;
  if (value === null || !column) return "NULL";
  // A definition ends with the type, the flags, the decimals and a filler.
  const [type, flags] = [intAt(column, column.length - 6, 1), intAt(column, column.length - 5, 2)];
  if (type === DOUBLE) return value.includes("e") ? value : `${value}e0`;
  if (type === LONG || type === LONGLONG) return `CAST(${value} AS ${flags & UNSIGNED ? "UNSIGNED" : "SIGNED"})`;
  if (type === DECIMAL) return value.includes(".") ? value : `CAST(${value} AS DECIMAL(65))`;
  return `_${charset} x'${hex}' COLLATE ${quoted(collation ?? "")}`;
}
