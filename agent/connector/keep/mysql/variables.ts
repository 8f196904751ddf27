/** Reads a session's system variables, and gives them to another. Spec: KEEP-1 */
import { SharedAnswers } from "../shared-answers.ts";
import { failureIn } from "./packets.ts";
import { literal, type Questions, quoted, valuesIn } from "./questions.ts";

/**
 * Settings that would bend the connector's questions or their answers, with the values that it needs meanwhile. A change of
 * max_join_size changes sql_big_selects.
 */
export const PLAIN = {
  character_set_client: "utf8mb4",
  character_set_results: "utf8mb4",
  collation_connection: "utf8mb4_general_ci",
  sql_mode: "",
  sql_select_limit: "18446744073709551615",
  max_join_size: "18446744073709551615",
  sql_big_selects: "1",
};
/** They describe the server, the connection or the last statement, or move apart from the others. */
const NOT_COPIED =
  /^(?:timestamp|server_id|pseudo_thread_id|rand_seed\d|identity|last_insert_id|(?:warning|error)_count|last_gtid|gtid_seq_no|in_transaction|statement_id)$/;
/** How a server logs and replicates is its own affair, unless the session has said otherwise. */
const OF_THE_SERVER = /^(?:gtid|binlog|wsrep|log|sql_log)_/;
/** They follow the database, and not the server's default. */
const OF_THE_DATABASE = /^(?:character_set|collation)_database$/;

const IS_GLOBAL = 1_238;
/** Less than it takes to replace a server by one with other variables, and to switch to it and back. */
const SHARED_FOR_MS = 20_000;
/** Setting one variable may change another. */
const ROUNDS = 2;

export interface SystemVariables {
  session: ReadonlyMap<string, string | null>;
  /** Those whose value is not the server's default. */
  own: ReadonlySet<string>;
  /** By member: the statements that the first session with these variables has needed there. */
  needed: Map<string, string[]>;
}

interface Scope {
  /** The variables that a session has of its own. */
  names: string[];
  digestQuery: string;
}

/**
 * One for each connector. SHOW VARIABLES has some 600 rows, and would be most of a move. So a session is asked for a digest of its
 * variables, and only the first one with each digest for the list.
 */
export class VariableReader {
  readonly #scopes = new SharedAnswers<Scope>(SHARED_FOR_MS);
  readonly #lists = new SharedAnswers<SystemVariables>(SHARED_FOR_MS);
  /** By the server's version and a variable's name. To try them all would be most of a busy client's pause. */
  readonly #isGlobal = new Map<string, boolean>();

  async read(questions: Questions): Promise<SystemVariables> {
    const { member } = questions;
    const { names, digestQuery } = await this.#scopes.get(member, () => askScope(questions, this.#isGlobal));
    const [reply] = await questions.attempt([digestQuery]);
    const digest = reply?.rows[0]?.[0];
    // The account may lack the right to read one of them.
    if (!digest) return listVariables(questions, names);
    return this.#lists.get(`${member} ${digest}`, () => listVariables(questions, names));
  }
}

const SHOW = ["SHOW SESSION VARIABLES", "SHOW GLOBAL VARIABLES"];

/** No list says on both engines which variables a session has of its own, so each is tried. */
async function askScope(questions: Questions, isGlobal: Map<string, boolean>): Promise<Scope> {
  const [session, global] = (await questions.ask("SHOW VARIABLES", SHOW)).map((reply) => valuesIn(reply));
  const all = [...(session?.keys() ?? [])].filter((name) => !NOT_COPIED.test(name) && !(name in PLAIN));
  const keyOf = (name: string): string => `${global?.get("version")} ${name}`;
  const untried = all.filter((name) => !isGlobal.has(keyOf(name)));
  const replies = await questions.tryToPrepare(untried.map((name) => `DO @@session.${quoted(name)}`));
  for (const [index, name] of untried.entries()) {
    const code = replies[index]?.error?.code;
    // Another error may depend on the account.
    if (code === undefined || code === IS_GLOBAL) isGlobal.set(keyOf(name), code === IS_GLOBAL);
  }
  const names = all.filter((name) => isGlobal.get(keyOf(name)) !== true);
  const values = [
    ...names.map((name) => `@@session.${quoted(name)}`),
    // The executed GTIDs and the like change all the time.
    ...names.filter((name) => global?.has(name) && name !== "gtid_owned").map((name) => `@@global.${quoted(name)}`),
  ];
  const digestQuery = `SELECT SHA2(CONCAT(_binary ' ', ${values.map((value) => `QUOTE(${value})`).join(",")}), 256) AS d`;
  return { names, digestQuery };
}

async function listVariables(questions: Questions, names: string[]): Promise<SystemVariables> {
  const [all, global] = (await questions.ask("SHOW VARIABLES", SHOW)).map((reply) => valuesIn(reply));
  const session = new Map(names.map((name) => [name, all?.get(name) ?? null]));
  const isOwn = (name: string): boolean => OF_THE_DATABASE.test(name) || session.get(name) !== global?.get(name);
  return { session, own: new Set(names.filter((name) => isOwn(name))), needed: new Map() };
}

/** Copies what differs, and reads it back. Only a server's default may give way to the next server's, where it cannot be set. */
export async function restoreSystemVariables(
  questions: Questions,
  reader: VariableReader,
  was: SystemVariables,
): Promise<void> {
  const defaults = new Set<string>();
  // That spares a pool's sessions one reading each. What fails here still differs below.
  await questions.attempt(was.needed.get(questions.member) ?? []);
  for (let round = 0; ; round += 1) {
    const now = await reader.read(questions);
    const matters = (name: string): boolean =>
      was.own.has(name) || (!defaults.has(name) && (now.own.has(name) || !OF_THE_SERVER.test(name)));
    // In the order of the alphabet a collation follows its character set, as it must.
    const differing = [...was.session]
      .filter(([name, value]) => value !== now.session.get(name) && matters(name))
      .toSorted(([one], [other]) => (one < other ? -1 : 1));
    if (!differing[0]) return;
    if (round === ROUNDS) throw new Error(`the next server does not take the session's ${differing[0][0]}`);
    const statements = differing.map(([name, value]) => `SET @@session.${quoted(name)} = ${literal(value)}`);
    if (!was.needed.has(questions.member)) was.needed.set(questions.member, statements);
    const replies = await questions.attempt(statements);
    for (const [index, [name]] of differing.entries()) {
      const error = replies[index]?.error;
      if (error && was.own.has(name)) throw failureIn(error.payload, `SET ${name}`);
      // Another version may also round the value, or add to it.
      if (error || (round > 0 && !was.own.has(name))) defaults.add(name);
    }
  }
}
