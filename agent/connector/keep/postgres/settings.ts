/**
 * Saves a session's settings and roles, restores them in another session, and reads them back there to verify them.
 * Spec: KEEP-1
 */
import { asBytes, asText, type PostgresQueries, statement } from "./queries.ts";
import { normalizeSettingName } from "./sql-text.ts";
import { CannotMove } from "../errors.ts";

/**
 * The settings that affect what a statement does or returns. They must match on the next server even if they come from
 * the server's configuration.
 */
const SEMANTIC_SETTINGS =
  `array_nulls backslash_quote bytea_output check_function_bodies client_encoding DateStyle default_table_access_method
  default_tablespace default_text_search_config default_transaction_deferrable default_transaction_isolation
  default_transaction_read_only extra_float_digits gin_fuzzy_search_limit IntervalStyle lc_monetary lc_numeric lc_time
  lo_compat_privileges quote_all_identifiers row_security search_path session_replication_role standard_conforming_strings TimeZone
  timezone_abbreviations transform_null_equals xmlbinary xmloption`.split(/\s+/);
const SESSION_SOURCES = ["session", "client", "user", "database", "database user", "global"];

const toSqlList = (values: string[]): string => values.map((word) => `'${word}'`).join();
/**
 * Returns each setting's name, value, source and context, and its default if it is a real number that the session has
 * set. `$1` lists the names of custom settings, separated by spaces. `pg_backend_pid()` keeps the query out of parallel
 * workers, which lack custom settings that were reset.
 */
const SETTINGS_SQL = `
  SELECT ${asBytes("name")}, ${asBytes("pg_catalog.current_setting(name)")}, source, context,
      CASE WHEN vartype = 'real' AND source = 'session' THEN reset_val END
    FROM pg_catalog.pg_show_all_settings()
    WHERE (source IN (${toSqlList(SESSION_SOURCES)}) OR name IN (${toSqlList(SEMANTIC_SETTINGS)}) OR pg_catalog.strpos(name, '.') > 0)
      AND name NOT IN ('transaction_isolation', 'transaction_read_only', 'transaction_deferrable')
  UNION ALL SELECT ${asBytes("name")}, ${asBytes("value")}, 'custom', '', ''
    FROM pg_catalog.unnest(pg_catalog.string_to_array(${asText("$1")}, ' ')) name, pg_catalog.current_setting(name, true) value
    WHERE value IS NOT NULL AND pg_catalog.pg_backend_pid() > 0`;

const ROLES = ["session_authorization", "role", "current_user", "is_superuser"];
const ROLES_QUERY = statement(
  `SELECT ${["session_user", "pg_catalog.current_setting('role')", "current_user", "pg_catalog.current_setting('is_superuser')"].map(asBytes).join()}`,
);
const [NO_ROLE, RESET_ALL] = [statement("SET ROLE NONE"), statement("RESET ALL")];
const SET_SQL = `SELECT pg_catalog.set_config(${asText("$1")}, ${asText("$2")}, false) IS NULL`;
/** Resetting a custom setting also creates it. */
const RESET_SQL = `SELECT pg_catalog.set_config(${asText("$1")}, NULL, false) IS NULL`;
const SET_IF_ABSENT_SQL = `${SET_SQL} WHERE pg_catalog.current_setting(${asText("$1")}, true) IS NULL`;

/** A session's settings at one moment, by lower-case name. */
interface SettingsSnapshot {
  values: Map<string, string>;
  /**
   * The settings that the session has set itself. All custom settings are included, because their source is unknown.
   */
  own: Set<string>;
  /**
   * The settings of loaded libraries that the session has not changed. Another backend may not have loaded those
   * libraries yet.
   */
  libraryDefaults: Map<string, string>;
  /** The library settings that the session may read by name, and is allowed to set. */
  named: Set<string>;
  /** The real numbers that the session has assigned to library settings. The server shows only six digits of each. */
  rounded: { shown: number; isDefault: boolean }[];
}

export interface SavedSettings {
  names: string[];
  present: SettingsSnapshot;
  /** The state that `DISCARD ALL` would leave: the defaults as they were at the login. */
  initial: SettingsSnapshot;
}

/**
 * Reads the settings and roles. This resets them, so the session cannot be used afterwards. The settings are read as
 * the login user, who may see some that the current role cannot.
 */
export function saveSettings(queries: PostgresQueries, names: ReadonlySet<string>): Promise<SavedSettings> {
  return readSettings(names, statement("RESET SESSION AUTHORIZATION"), (all) => queries.queryRows(...all));
}

/**
 * Like `saveSettings`, but in a transaction that is rolled back, so that the session can continue. Before PostgreSQL
 * 14.14, 15.9 and 16.5, rolling back a change of the session's user also ends a SET ROLE. So that user is not reset
 * here, and must be `loginUser`. Spec: KEEP-8
 */
export async function peekSettings(
  queries: PostgresQueries,
  names: ReadonlySet<string>,
  loginUser: string,
): Promise<SavedSettings> {
  const saved = await readSettings(names, NO_ROLE, async (all) =>
    (await queries.queryRows(statement("BEGIN"), ...all, statement("ROLLBACK"))).slice(1),
  );
  if (saved.present.values.get("session_authorization") !== Buffer.from(loginUser).toString("latin1"))
    throw new CannotMove("not-supported");
  return saved;
}

async function readSettings(
  names: ReadonlySet<string>,
  resetUser: Buffer,
  run: (statements: Buffer[]) => Promise<string[][][]>,
): Promise<SavedSettings> {
  const settingsQuery = statement(SETTINGS_SQL, [...names].join(" "));
  const [roles, , user, , , present, , initial, initialUser, , initialRoles] = await run([
    ROLES_QUERY,
    NO_ROLE,
    ROLES_QUERY,
    resetUser,
    NO_ROLE,
    settingsQuery,
    RESET_ALL,
    settingsQuery,
    ROLES_QUERY,
    statement("RESET ROLE"),
    ROLES_QUERY,
  ]);
  const snapshots = {
    present: buildSnapshot(present, roles, user),
    initial: buildSnapshot(initial, initialRoles, initialUser),
  };
  const dotted = [...snapshots.present.values.keys()].filter((name) => name.includes("."));
  return { ...snapshots, names: [...new Set([...names, ...dotted])] };
}

/** `user` is the result of `ROLES_QUERY` with no role set. */
function buildSnapshot(
  rows: string[][] = [],
  [roles = []]: string[][] = [],
  [user = []]: string[][] = [],
): SettingsSnapshot {
  const values = new Map(ROLES.map((name, index) => [name, roles[index] ?? ""]));
  values.set("is_superuser of the session's user", user.at(-1) ?? "");
  const snapshot: SettingsSnapshot = {
    values,
    own: new Set(),
    libraryDefaults: new Map(),
    named: new Set(),
    rounded: [],
  };
  const contexts = new Map<string, string>();
  for (const [given = "", value = "", source = "", context = "", reset] of rows) {
    const name = normalizeSettingName(given) ?? given;
    if (source === "custom" && contexts.has(name)) {
      if (snapshot.libraryDefaults.has(name) && contexts.get(name) === "user") snapshot.named.add(name);
      continue;
    }
    contexts.set(name, context);
    const isLibraryDefault = name.includes(".") && source !== "custom" && !SESSION_SOURCES.includes(source);
    (isLibraryDefault ? snapshot.libraryDefaults : values).set(name, value);
    if (reset && name.includes(".")) snapshot.rounded.push({ shown: Number(value), isDefault: value === reset });
    if (source === "session" || source === "custom") snapshot.own.add(name);
  }
  return snapshot;
}

/**
 * Restores the settings and roles in a new session. Rejects unless that session ends up with the saved settings, and
 * would also have the same ones as the old session after a `RESET`.
 */
export async function restoreSettings(
  queries: PostgresQueries,
  { names, present, initial }: SavedSettings,
): Promise<void> {
  const settingsQuery = statement(SETTINGS_SQL, names.join(" "));
  const set = (name: string): Buffer => statement(SET_SQL, name, present.values.get(name) ?? "");
  const isDefault = (name: string): boolean =>
    name.includes(".") && present.values.get(name) === initial.values.get(name);
  const results = await queries.queryRows(
    ROLES_QUERY,
    NO_ROLE,
    RESET_ALL,
    settingsQuery,
    ROLES_QUERY,
    ...[...present.own].map((name) => (isDefault(name) ? statement(RESET_SQL, name) : set(name))),
    ...[...present.named].map((name) => statement(SET_IF_ABSENT_SQL, name, present.libraryDefaults.get(name) ?? "")),
    settingsQuery,
    // The roles are set last, because a role may lack the privilege to set what the session's user has set.
    set("session_authorization"),
    ROLES_QUERY,
    set("role"),
    ROLES_QUERY,
  );
  // A custom setting that was once set is empty after a reset, so a missing setting counts as empty here.
  const changed = findDifference(initial, buildSnapshot(results[3], results[0], results[4]), "");
  if (changed !== undefined)
    throw new Error(
      `the default of ${changed} is not the session's: it has changed since the login, or the servers differ in it`,
    );
  const wrong = findDifference(present, buildSnapshot(results.at(-5), results.at(-1), results.at(-3)), undefined);
  if (wrong !== undefined) throw new Error(`${wrong} has another value after it was restored`);
}

/**
 * Returns the name of a setting in which the two snapshots differ. `absent` is the value assumed for a missing setting.
 */
function findDifference(
  saved: SettingsSnapshot,
  current: SettingsSnapshot,
  absent: string | undefined,
): string | undefined {
  return [...saved.values.keys(), ...current.values.keys()].find(
    (name) =>
      !saved.libraryDefaults.has(name) &&
      (saved.values.get(name) ?? absent) !== (current.values.get(name) ?? current.libraryDefaults.get(name) ?? absent),
  );
}
