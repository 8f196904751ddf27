/** Reads a session's system variables, and restores them in another session. Spec: KEEP-1 */
import { SharedQueryCache } from "../shared-query-cache.ts";
import { errPacketToError } from "./packets.ts";
import { literal, type MysqlQueries, quoteIdentifier, toValueMap } from "./queries.ts";

/**
 * The settings that would distort the connector's queries or their results, with the values that the connector sets
 * temporarily. `sql_big_selects` is included because setting `max_join_size` changes it.
 */
export const NEUTRAL_SETTINGS = {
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
const SERVER_SPECIFIC = /^(?:gtid|binlog|wsrep|log|sql_log)_/;
/** These follow the current database, not the server's global value. */
const DATABASE_SPECIFIC = /^(?:character_set|collation)_database$/;

const ER_INCORRECT_GLOBAL_LOCAL_VAR = 1_238;
/**
 * How long results are cached. Entries expire before anyone could replace a server with one that has other variables,
 * and switch to it and back.
 */
const CACHE_TTL_MS = 20_000;
/** Setting one variable may change another, so one round is not always enough. */
const MAX_ROUNDS = 2;

export interface SystemVariables {
  session: ReadonlyMap<string, string | null>;
  /** The variables whose session value differs from the global value. */
  own: ReadonlySet<string>;
  /** By member, the SET statements that the first session with these values needed on that server. */
  needed: Map<string, string[]>;
  /** Set for a snapshot, whose `own` may be outdated because global values can change. No default is then accepted. */
  isStrict?: boolean;
  /** The session has been reset since, and has then taken the global values of that moment. */
  wasReset?: boolean;
}

interface SessionScope {
  /** The variables that have session scope. */
  names: string[];
  digestQuery: string;
}

/**
 * Each connector has one instance. SHOW VARIABLES returns about 600 rows and would take most of a move's time. So each
 * session is queried for a digest of its variables, and only the first session with a given digest for the full list.
 */
export class VariableReader {
  readonly #scopes = new SharedQueryCache<SessionScope>(CACHE_TTL_MS);
  readonly #lists = new SharedQueryCache<SystemVariables>(CACHE_TTL_MS);
  /**
   * Whether a variable is global-only, by server version and name. Probing all variables again would take most of a
   * busy client's pause.
   */
  readonly #isGlobal = new Map<string, boolean>();

  async read(queries: MysqlQueries): Promise<SystemVariables> {
    const { member } = queries;
    const { names, digestQuery } = await this.#scopes.get(member, () => querySessionScope(queries, this.#isGlobal));
    const [result] = await queries.tryQuery([digestQuery]);
    const digest = result?.rows[0]?.[0];
    // The digest query fails if the account lacks the privilege to read one of the variables.
    if (!digest) return listVariables(queries, names);
    return this.#lists.get(`${member} ${digest}`, () => listVariables(queries, names));
  }
}

const SHOW_VARIABLES_SQL = ["SHOW SESSION VARIABLES", "SHOW GLOBAL VARIABLES"];

/** No list of the variables with session scope exists on both engines, so each variable is probed. */
async function querySessionScope(queries: MysqlQueries, isGlobal: Map<string, boolean>): Promise<SessionScope> {
  const [session, global] = (await queries.query("SHOW VARIABLES", SHOW_VARIABLES_SQL)).map((result) =>
    toValueMap(result),
  );
  const all = [...(session?.keys() ?? [])].filter((name) => !NOT_COPIED.test(name) && !(name in NEUTRAL_SETTINGS));
  const cacheKey = (name: string): string => `${global?.get("version")} ${name}`;
  const untried = all.filter((name) => !isGlobal.has(cacheKey(name)));
  const results = await queries.tryToPrepare(untried.map((name) => `DO @@session.${quoteIdentifier(name)}`));
  for (const [index, name] of untried.entries()) {
    const code = results[index]?.error?.code;
    // Other errors may depend on the account, so they are not cached.
    if (code === undefined || code === ER_INCORRECT_GLOBAL_LOCAL_VAR)
      isGlobal.set(cacheKey(name), code === ER_INCORRECT_GLOBAL_LOCAL_VAR);
  }
  const names = all.filter((name) => isGlobal.get(cacheKey(name)) !== true);
  const values = [
    ...names.map((name) => `@@session.${quoteIdentifier(name)}`),
    // `gtid_owned` is left out, because its global value changes all the time.
    ...names
      .filter((name) => global?.has(name) && name !== "gtid_owned")
      .map((name) => `@@global.${quoteIdentifier(name)}`),
  ];
  const digestQuery = `SELECT SHA2(CONCAT(_binary ' ', ${values.map((value) => `QUOTE(${value})`).join(",")}), 256) AS d`;
  return { names, digestQuery };
}

async function listVariables(queries: MysqlQueries, names: string[]): Promise<SystemVariables> {
  const [all, global] = (await queries.query("SHOW VARIABLES", SHOW_VARIABLES_SQL)).map((result) => toValueMap(result));
  const session = new Map(names.map((name) => [name, all?.get(name) ?? null]));
  const isOwn = (name: string): boolean => DATABASE_SPECIFIC.test(name) || session.get(name) !== global?.get(name);
  return { session, own: new Set(names.filter((name) => isOwn(name))), needed: new Map() };
}

/**
 * Sets the variables that differ, and reads them back. A value that cannot be set is an error, unless it was only the
 * old server's default.
 */
export async function restoreSystemVariables(
  queries: MysqlQueries,
  reader: VariableReader,
  saved: SystemVariables,
): Promise<void> {
  const defaults = new Set<string>();
  // First run the SET statements that an earlier session with the same values needed. This saves each session of a pool
  // one read of the variables. A statement that fails here shows up as a difference below.
  await queries.tryQuery(saved.needed.get(queries.member) ?? []);
  for (let round = 0; ; round += 1) {
    const current = await reader.read(queries);
    const matters = (name: string): boolean =>
      saved.own.has(name) || (!defaults.has(name) && (current.own.has(name) || !SERVER_SPECIFIC.test(name)));
    const others = [...saved.session].filter(([name, value]) => value !== current.session.get(name));
    // In alphabetical order, each collation is set after its character set, as it must be.
    const differing = others.filter(([name]) => matters(name)).toSorted(([one], [other]) => (one < other ? -1 : 1));
    if (!differing[0] && others[0] && saved.isStrict) throw new Error(`the next server has another ${others[0][0]}`);
    const changed = saved.wasReset ? differing.find(([name]) => !saved.own.has(name)) : undefined;
    if (changed) throw new Error(`the default of ${changed[0]} has changed since the snapshot`);
    if (!differing[0]) return;
    if (round === MAX_ROUNDS) throw new Error(`the next server does not take the session's ${differing[0][0]}`);
    const statements = differing.map(([name, value]) => `SET @@session.${quoteIdentifier(name)} = ${literal(value)}`);
    if (!saved.needed.has(queries.member)) saved.needed.set(queries.member, statements);
    const results = await queries.tryQuery(statements);
    for (const [index, [name]] of differing.entries()) {
      const error = results[index]?.error;
      if (error && saved.own.has(name)) throw errPacketToError(error.payload, `SET ${name}`);
      // Accept the new server's default. Another version may also round the value or add to it.
      if (error || (round > 0 && !saved.own.has(name))) defaults.add(name);
    }
  }
}
