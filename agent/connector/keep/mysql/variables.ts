/** Reads a session's system variables, and restores them in another session. Spec: KEEP-1 */
import { SharedAnswers } from "../shared-answers.ts";
import { failureIn } from "./packets.ts";
import { literal, type Questions, quoted, valuesIn } from "./questions.ts";

/**
 * The settings that would distort the connector's queries or their results, with the values that the connector sets
 * temporarily. `sql_big_selects` is included because setting `max_join_size` changes it.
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
/** These variables describe the server, the connection or the last statement, or they are restored separately. */
const NOT_COPIED =
  /^(?:timestamp|server_id|pseudo_thread_id|rand_seed\d|identity|last_insert_id|(?:warning|error)_count|last_gtid|gtid_seq_no|in_transaction|statement_id)$/;
/** Logging and replication settings belong to each server. They are copied only if the session has changed them. */
const OF_THE_SERVER = /^(?:gtid|binlog|wsrep|log|sql_log)_/;
/** These follow the current database, not the server's global value. */
const OF_THE_DATABASE = /^(?:character_set|collation)_database$/;

const IS_GLOBAL = 1_238;
/**
 * How long results are cached. It takes longer than this to replace a server by one with other variables, and to switch
 * to it and back.
 */
const SHARED_FOR_MS = 20_000;
/** Setting one variable may change another, so one round is not always enough. */
const ROUNDS = 2;

export interface SystemVariables {
  session: ReadonlyMap<string, string | null>;
  /** The variables whose session value differs from the global value. */
  own: ReadonlySet<string>;
  /** By member, the SET statements that the first session with these values needed on that server. */
  needed: Map<string, string[]>;
}

interface Scope {
  /** The variables that have session scope. */
  names: string[];
  digestQuery: string;
}

/**
 * Each connector has one instance. SHOW VARIABLES returns about 600 rows and would take most of a move's time. So each
 * session is queried for a digest of its variables, and only the first session with a given digest for the full list.
 */
export class VariableReader {
  readonly #scopes = new SharedAnswers<Scope>(SHARED_FOR_MS);
  readonly #lists = new SharedAnswers<SystemVariables>(SHARED_FOR_MS);
  /**
   * Whether a variable is global-only, by server version and name. Probing all variables again would take most of a
   * busy client's pause.
   */
  readonly #isGlobal = new Map<string, boolean>();

  async read(questions: Questions): Promise<SystemVariables> {
    const { member } = questions;
    const { names, digestQuery } = await this.#scopes.get(member, () => askScope(questions, this.#isGlobal));
    const [reply] = await questions.attempt([digestQuery]);
    const digest = reply?.rows[0]?.[0];
    // The digest query fails if the account lacks the privilege to read one of the variables.
    if (!digest) return listVariables(questions, names);
    return this.#lists.get(`${member} ${digest}`, () => listVariables(questions, names));
  }
}

const SHOW = ["SHOW SESSION VARIABLES", "SHOW GLOBAL VARIABLES"];

/** No list of the variables with session scope exists on both engines, so each variable is probed. */
async function askScope(questions: Questions, isGlobal: Map<string, boolean>): Promise<Scope> {
  const [session, global] = (await questions.ask("SHOW VARIABLES", SHOW)).map((reply) => valuesIn(reply));
  const all = [...(session?.keys() ?? [])].filter((name) => !NOT_COPIED.test(name) && !(name in PLAIN));
  const keyOf = (name: string): string => `${global?.get("version")} ${name}`;
  const untried = all.filter((name) => !isGlobal.has(keyOf(name)));
  const replies = await questions.tryToPrepare(untried.map((name) => `DO @@session.${quoted(name)}`));
  for (const [index, name] of untried.entries()) {
    const code = replies[index]?.error?.code;
    // Other errors may depend on the account, so they are not cached.
    if (code === undefined || code === IS_GLOBAL) isGlobal.set(keyOf(name), code === IS_GLOBAL);
  }
  const names = all.filter((name) => isGlobal.get(keyOf(name)) !== true);
  const values = [
    ...names.map((name) => `@@session.${quoted(name)}`),
    // `gtid_owned` is left out, because its global value changes all the time.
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

/**
 * Sets the variables that differ, and reads them back. A value that cannot be set is an error, unless it was only the
 * old server's default.
 */
export async function restoreSystemVariables(
  questions: Questions,
  reader: VariableReader,
  was: SystemVariables,
): Promise<void> {
  const defaults = new Set<string>();
  // Reusing the statements of an earlier session saves each session of a pool one read. A statement that fails here
  // shows up as a difference below.
  await questions.attempt(was.needed.get(questions.member) ?? []);
  for (let round = 0; ; round += 1) {
    const now = await reader.read(questions);
    const matters = (name: string): boolean =>
      was.own.has(name) || (!defaults.has(name) && (now.own.has(name) || !OF_THE_SERVER.test(name)));
    // In alphabetical order, each collation is set after its character set, as it must be.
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
      // Accept the new server's default. Another version may also round the value or add to it.
      if (error || (round > 0 && !was.own.has(name))) defaults.add(name);
    }
  }
}
