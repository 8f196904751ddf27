/**
 * Saves a session's settings and roles, restores them in another session, and reads them back there to verify them.
 * Spec: KEEP-1
 */
import { asBytes, asText, type Questions, statement } from "./questions.ts";
import { nameOf } from "./texts.ts";

/**
 * The settings that affect what a statement does or returns. They must match on the next server even if they come from
 * the server's configuration.
 */
const MEANINGS =
  `array_nulls backslash_quote bytea_output check_function_bodies client_encoding DateStyle default_table_access_method
  default_tablespace default_text_search_config default_transaction_deferrable default_transaction_isolation
  default_transaction_read_only extra_float_digits gin_fuzzy_search_limit IntervalStyle lc_monetary lc_numeric lc_time
  lo_compat_privileges quote_all_identifiers row_security search_path session_replication_role standard_conforming_strings TimeZone
  timezone_abbreviations transform_null_equals xmlbinary xmloption`.split(/\s+/);
const OF_SESSION = ["session", "client", "user", "database", "database user", "global"];

const listOf = (words: string[]): string => words.map((word) => `'${word}'`).join();
/**
 * Returns each setting's name, value, source and context, and its default if it is a real number that the session has
 * set. `$1` lists the names of custom settings, separated by spaces. `pg_backend_pid()` keeps the query out of parallel
 * workers, which lack custom settings that were reset.
 */
const SETTINGS_SQL = `
  SELECT ${asBytes("name")}, ${asBytes("pg_catalog.current_setting(name)")}, source, context,
      CASE WHEN vartype = 'real' AND source = 'session' THEN reset_val END
    FROM pg_catalog.pg_show_all_settings()
    WHERE (source IN (${listOf(OF_SESSION)}) OR name IN (${listOf(MEANINGS)}) OR pg_catalog.strpos(name, '.') > 0)
      AND name NOT IN ('transaction_isolation', 'transaction_read_only', 'transaction_deferrable')
  UNION ALL SELECT ${asBytes("name")}, ${asBytes("value")}, 'custom', '', ''
    FROM pg_catalog.unnest(pg_catalog.string_to_array(${asText("$1")}, ' ')) name, pg_catalog.current_setting(name, true) value
    WHERE value IS NOT NULL AND pg_catalog.pg_backend_pid() > 0`;

const ROLES = ["session_authorization", "role", "current_user", "is_superuser"];
const ASK_ROLES = statement(
  `SELECT ${["session_user", "pg_catalog.current_setting('role')", "current_user", "pg_catalog.current_setting('is_superuser')"].map(asBytes).join()}`,
);
const [NO_ROLE, RESET_ALL] = [statement("SET ROLE NONE"), statement("RESET ALL")];
const SET_SQL = `SELECT pg_catalog.set_config(${asText("$1")}, ${asText("$2")}, false) IS NULL`;
/** Resetting a custom setting also creates it. */
const RESET_SQL = `SELECT pg_catalog.set_config(${asText("$1")}, NULL, false) IS NULL`;
const SET_IF_ABSENT_SQL = `${SET_SQL} WHERE pg_catalog.current_setting(${asText("$1")}, true) IS NULL`;

/** A session's settings at one moment, by lower-case name. */
interface View {
  values: Map<string, string>;
  /**
   * The settings that the session has set itself. All custom settings are included, because their source is unknown.
   */
  own: Set<string>;
  /**
   * The settings of loaded libraries that the session has not changed. Another backend may not have loaded those
   * libraries yet.
   */
  ofLibraries: Map<string, string>;
  /** The library settings that the session may read by name, and is allowed to set. */
  named: Set<string>;
  /** The real numbers that the session has assigned to library settings. The server shows only six digits of each. */
  rounded: { shown: number; isDefault: boolean }[];
}

export interface Settings {
  names: string[];
  present: View;
  /** The state that `DISCARD ALL` would leave: the defaults as they were at the login. */
  initial: View;
}

/**
 * Reads the settings and roles. This resets them, so the session cannot be used afterwards. The settings are read as
 * the login user, who may see some that the current role cannot.
 */
export async function takeSettings(questions: Questions, names: Iterable<string>): Promise<Settings> {
  const ask = statement(SETTINGS_SQL, [...names].join(" "));
  const [roles, , user, , , present, , initial, initialUser, , initialRoles] = await questions.results(
    ASK_ROLES,
    NO_ROLE,
    ASK_ROLES,
    statement("RESET SESSION AUTHORIZATION"),
    NO_ROLE,
    ask,
    RESET_ALL,
    ask,
    ASK_ROLES,
    statement("RESET ROLE"),
    ASK_ROLES,
  );
  const views = { present: viewOf(present, roles, user), initial: viewOf(initial, initialRoles, initialUser) };
  const dotted = [...views.present.values.keys()].filter((name) => name.includes("."));
  return { ...views, names: [...new Set([...names, ...dotted])] };
}

/** `user` is the result of `ROLES_QUERY` with no role set. */
function viewOf(rows: string[][] = [], [roles = []]: string[][] = [], [user = []]: string[][] = []): View {
  const values = new Map(ROLES.map((name, index) => [name, roles[index] ?? ""]));
  values.set("is_superuser of the session's user", user.at(-1) ?? "");
  const view: View = { values, own: new Set(), ofLibraries: new Map(), named: new Set(), rounded: [] };
  const contexts = new Map<string, string>();
  for (const [given = "", value = "", source = "", context = "", reset] of rows) {
    const name = nameOf(given) ?? given;
    if (source === "custom" && contexts.has(name)) {
      if (view.ofLibraries.has(name) && contexts.get(name) === "user") view.named.add(name);
      continue;
    }
    contexts.set(name, context);
    const isOfLibrary = name.includes(".") && source !== "custom" && !OF_SESSION.includes(source);
    (isOfLibrary ? view.ofLibraries : values).set(name, value);
    if (reset && name.includes(".")) view.rounded.push({ shown: Number(value), isDefault: value === reset });
    if (source === "session" || source === "custom") view.own.add(name);
  }
  return view;
}

/** Rejects unless the new session ends up with the same settings, and would also have the same ones after a `RESET`. */
export async function giveSettings(questions: Questions, { names, present, initial }: Settings): Promise<void> {
  const ask = statement(SETTINGS_SQL, names.join(" "));
  const set = (name: string): Buffer => statement(SET_SQL, name, present.values.get(name) ?? "");
  const isDefault = (name: string): boolean =>
    name.includes(".") && present.values.get(name) === initial.values.get(name);
  const results = await questions.results(
    ASK_ROLES,
    NO_ROLE,
    RESET_ALL,
    ask,
    ASK_ROLES,
    ...[...present.own].map((name) => (isDefault(name) ? statement(RESET_SQL, name) : set(name))),
    ...[...present.named].map((name) => statement(SET_IF_ABSENT_SQL, name, present.ofLibraries.get(name) ?? "")),
    ask,
    // The roles are set last, because a role may lack the privilege to set what the session's user has set.
    set("session_authorization"),
    ASK_ROLES,
    set("role"),
    ASK_ROLES,
  );
  // A custom setting that was once set is empty after a reset, so a missing setting counts as empty here.
  const changed = differenceOf(initial, viewOf(results[3], results[0], results[4]), "");
  if (changed !== undefined)
    throw new Error(
      `the default of ${changed} is not the session's: it has changed since the login, or the servers differ in it`,
    );
  const wrong = differenceOf(present, viewOf(results.at(-5), results.at(-1), results.at(-3)), undefined);
  if (wrong !== undefined) throw new Error(`${wrong} has another value after it was restored`);
}

/**
 * Returns the name of a setting in which the two snapshots differ. `absent` is the value assumed for a missing setting.
 */
function differenceOf(saved: View, now: View, absent: string | undefined): string | undefined {
  return [...saved.values.keys(), ...now.values.keys()].find(
    (name) =>
      !saved.ofLibraries.has(name) &&
      (saved.values.get(name) ?? absent) !== (now.values.get(name) ?? now.ofLibraries.get(name) ?? absent),
  );
}
