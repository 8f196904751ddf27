/** Reads the server's configuration, so that the members can be compared with each other. Spec: ALIKE-1 */
import { statSync } from "node:fs";
import { LACKS_INSTALLED, NO_LOCALE } from "#shared/domain/differences.ts";
import { isCommonSetting } from "#shared/domain/host-settings.ts";
import type { LoginRule } from "#shared/domain/login-rules.ts";
import { parseDuration } from "#shared/domain/values.ts";
import { Deadline } from "../../../os/deadline.ts";
import { DEFAULT_REPLICATION_USER } from "../../configuration.ts";
import type { RawProfile } from "../../raw-profile.ts";
import { type ConnectionTarget, isServerError, type Row, ServerConnection } from "../connection/connection.ts";
import { sessionStatements, withoutTimeouts } from "../connection/session-settings.ts";
import type { PostgresOptions } from "../options.ts";
import { CollationWatch, type DatabaseCollation } from "./collations.ts";

type QueryFn = (sql: string) => Promise<Row[]>;

/**
 * Reads the server-wide value of each setting. `reset_val` is not affected by SET. If a connection option or a role or
 * database default hides the server's value, it is taken from the files. The files also supply the settings of
 * libraries that are not loaded.
 */
const SETTINGS_SQL = `
  WITH filed AS (
    SELECT DISTINCT ON (lower(name)) lower(name) AS name, setting FROM pg_file_settings
    WHERE name IS NOT NULL AND error IS NULL ORDER BY lower(name), seqno DESC)
  SELECT coalesce(lower(s.name), f.name) AS name, s.unit, s.boot_val,
    CASE WHEN s.name IS NULL OR s.source IN ('client', 'user', 'database', 'database user', 'global')
      THEN coalesce(f.setting, s.boot_val) ELSE s.reset_val END AS value
  FROM pg_settings s FULL JOIN filed f ON f.name = lower(s.name) WHERE s.name IS NOT NULL OR f.name LIKE '%.%'`;

const RULES_SQL = `
  SELECT type, database::text[] AS databases, user_name::text[] AS users, address, netmask, auth_method, options, error
  FROM pg_hba_file_rules`;

const EXTENSIONS_SQL = `
  SELECT name::text, default_version, array_agg(version) AS versions
  FROM pg_available_extensions LEFT JOIN pg_available_extension_versions USING (name) GROUP BY 1, 2 ORDER BY 1`;

/** These locales sort by code point, whatever the library version. */
const PLAIN_LOCALE = /^(?:C|POSIX)\b/;

/** Caches, for each server, the collations that earlier calls found in its databases. */
const COLLATION_WATCHES = new WeakMap<PostgresOptions, CollationWatch>();

/** Throws if the server does not answer in time. */
export async function readProfile(
  target: ConnectionTarget,
  { options, major, ms }: { options: PostgresOptions; major: number | null; ms: number },
): Promise<RawProfile> {
  using connection = new ServerConnection({ ...target, options: () => withoutTimeouts(major) });
  const deadline = new Deadline(ms);
  const query: QueryFn = (sql) => connection.queryWithin(sql, deadline.remainingMs);
  const queryDatabase = (database: string, sql: string, timeoutMs: number): Promise<Row[]> =>
    database === target.database
      ? connection.queryWithin(sql, timeoutMs)
      : new ServerConnection({ ...target, database }).queryOnce(sql, timeoutMs);
  await query(sessionStatements());
  const settings = await query(SETTINGS_SQL);
  const all = new Map(settings.map((row) => [String(row["name"]), formatSettingValue(row)]));
  const rules = await query(RULES_SQL);
  const doubt = await whyNotInForce(query, rules, [all.get("hba_file"), all.get("ident_file")]);
  const available = await query(EXTENSIONS_SQL);
  const isBefore15 = Number(all.get("server_version_num")) < 150_000;
  const { icu, databases } = await readCollations(query, isBefore15);
  const collations = COLLATION_WATCHES.get(options) ?? new CollationWatch();
  COLLATION_WATCHES.set(options, collations);
  const identLines = await readIdentLines(query, isBefore15);
  const used = await collations.read(databases, queryDatabase, deadline.remainingMs);
  return {
    engine: "postgres",
    version: all.get("server_version_num") ?? "",
    values: new Map([
      ...[...all].filter(([name]) => isCompared(name, all)),
      // Only the presence of a CA file is compared. Without one, no client can log in with a certificate.
      ...(all.get("ssl") === "on" ? [["ssl_ca_file", all.get("ssl_ca_file") && "(a file)"] as [string, string]] : []),
      ...describeExtensions(available, collations.extensions),
      ...identLines.map((line): [string, string] => [`ident:${line}`, ""]),
      ["library:icu", icu],
      ...databases.flatMap(({ defaultCollation: { locale, actual } }): [string, string][] =>
        PLAIN_LOCALE.test(locale) ? [] : [[`collation:${locale}`, actual]],
      ),
      ...(doubt === null ? [] : [["pg_hba.conf", doubt] as [string, string]]),
    ]),
    chosen: settings.flatMap((row) => (row["value"] === row["boot_val"] ? [] : [String(row["name"])])),
    needed: [],
    rules: rules
      .filter((row) => row["error"] === null)
      .flatMap((row) => withoutAgentLogins(parseLoginRule(row), options)),
    collations: used,
  };
}

/**
 * Gives each extension the version of this host's package. If a database has installed a version that the package does
 * not know, the value says so, because that extension's functions may then fail. Spec: ALIKE-2
 */
function describeExtensions(available: Row[], installed: Row[]): Map<string, string> {
  const values = new Map(available.map((row) => [`extension:${String(row["name"])}`, String(row["default_version"])]));
  for (const { name, version } of installed) {
    const known = available.find((row) => row["name"] === name);
    if ((known?.["versions"] as unknown[] | undefined)?.includes(version)) continue;
    const own = known ? String(known["default_version"]) : "none";
    values.set(`extension:${String(name)}`, `${own}${LACKS_INSTALLED}${String(version)}`);
  }
  return values;
}

/**
 * `pg_hba_file_rules` shows the rules in the file, while the server applies the rules that it loaded last. Returns why
 * the two may differ, or null if they are the same.
 */
async function whyNotInForce(query: QueryFn, rules: Row[], files: (string | undefined)[]): Promise<string | null> {
  if (rules.some((row) => row["error"] !== null)) return "the file has an error, and cannot be loaded";
  const changedMs = Math.max(...files.map((file = "") => statSync(file, { throwIfNoEntry: false })?.mtimeMs ?? 0));
  const [row] = await query("SELECT extract(epoch FROM pg_conf_load_time())::float8 * 1000 AS ms");
  // A modification time in the future is ignored, because no reload would clear the warning.
  const needsReload = changedMs > Number(row?.["ms"]) && changedMs <= Date.now();
  return needsReload ? "changed, and not loaded yet: SELECT pg_reload_conf()" : null;
}

function isCompared(name: string, all: ReadonlyMap<string, string>): boolean {
  // Members may differ in this setting, because setup turns it on only where the necessary restart disturbs nobody. If
  // it is off, `rex agent --check` reports the consequences.
  if (name === "wal_log_hints") return false;
  // The agent turns this on for a replica that synchronizes slots.
  if (name === "hot_standby_feedback") return all.get("sync_replication_slots") !== "on";
  return isCommonSetting("postgres", name);
}

const UNITS = [
  { B: 1, kB: 2 ** 10, "8kB": 2 ** 13, MB: 2 ** 20, GB: 2 ** 30 },
  { ms: 1, s: 1_000, min: 60_000, h: 3_600_000 },
].map((units) => new Map(Object.entries(units)));

/** Formats a value as SHOW does, and normalizes spellings that mean the same. */
function formatSettingValue(row: Row): string {
  const [name, unit, value] = [String(row["name"]), String(row["unit"]), (row["value"] ?? "") as string];
  if (name.endsWith("timezone")) return value.replace(/^(?:Etc\/)?(?:UTC|UCT|GMT|Universal|Zulu)$/i, "UTC");
  if (name.startsWith("lc_")) return normalizeLocale(value);
  if (name === "client_encoding") return value.toUpperCase().replace("UTF-8", "UTF8");
  if (name === "unix_socket_permissions" || name === "log_file_mode") return `0${Number(value).toString(8)}`;
  const units = UNITS.find((each) => each.has(unit));
  const factor = units?.get(unit) ?? 1;
  const amount = /^[\d.]+$/.test(value) ? Number(value) * factor : parseDuration(value, factor);
  if (!units || !amount) return value;
  const [suffix, size] = [...units].findLast(([each, one]) => each !== "8kB" && amount % one === 0) ?? [unit, factor];
  return `${amount / size}${suffix}`;
}

function normalizeLocale(locale: string): string {
  return locale.replace(/\.utf-?8/i, ".UTF-8");
}

function parseLoginRule(row: Row): LoginRule {
  const { address, netmask } = row as Record<string, string | null>;
  return {
    type: String(row["type"]),
    databases: (row["databases"] ?? []) as string[],
    users: (row["users"] ?? []) as string[],
    address: [address, netmask && formatPrefix(netmask)].filter(Boolean).join("/"),
    method: String(row["auth_method"]),
    options: (row["options"] ?? []) as string[],
  };
}

/** Converts a netmask to its prefix length. A non-contiguous mask has none, and is returned unchanged. */
function formatPrefix(netmask: string): string {
  const isIpv4 = netmask.includes(".");
  const bits = netmask
    .split(/[.:]/)
    .map((group) =>
      Number.parseInt(group || "0", isIpv4 ? 10 : 16)
        .toString(2)
        .padStart(isIpv4 ? 8 : 16, "0"),
    )
    .join("");
  return bits.includes("01") ? netmask : String(bits.replaceAll("0", "").length);
}

/**
 * Removes the logins of agents and replicas from a `pg_hba.conf` rule, so that they are not compared between members.
 * Setup writes those rules as each host needs them, and `rex agent --check` tests them. The default replication role is
 * removed even if this server streams as another role, because the server then has rules for both.
 */
function withoutAgentLogins(rule: LoginRule, { user, replicationUser }: PostgresOptions): LoginRule[] {
  const isLocal = rule.type === "local";
  if (isLocal && rule.method === "reject") return [];
  const isStream = rule.databases.join() === "replication";
  const isOwn = (name: string) =>
    (isLocal && name === user) ||
    ((name === replicationUser || name === DEFAULT_REPLICATION_USER) && (isStream || name !== user));
  const users = rule.users.filter((name) => !isOwn(name));
  return users.length === 0 ? [] : [{ ...rule, users }];
}

/** Returns the lines of `pg_ident.conf`, except those of the agent's own map, `interrex`. */
async function readIdentLines(query: QueryFn, isBefore15: boolean): Promise<string[]> {
  const sql = isBefore15
    ? `SELECT regexp_split_to_table(coalesce(pg_read_file(current_setting('ident_file'), 0, 1000000, true), ''), E'\\n') AS line`
    : "SELECT concat_ws(' ', map_name, sys_name, pg_username) AS line FROM pg_ident_file_mappings WHERE error IS NULL";
  const lines = (await query(sql)).map(({ line }) => String(line).replace(/#.*/, "").trim().split(/\s+/).join(" "));
  return lines.filter((line) => line !== "" && !line.startsWith("interrex "));
}

/**
 * Reads the collation versions that this host's libraries provide: that of ICU, and that of each database's default
 * collation.
 */
async function readCollations(
  query: QueryFn,
  isBefore15: boolean,
): Promise<{ icu: string; databases: DatabaseCollation[] }> {
  const queryVersion = (sql: string): Promise<string> =>
    query(sql).then(
      ([row]) => (row?.["version"] ?? "") as string,
      (error: unknown) => (isServerError(error) ? NO_LOCALE : Promise.reject(error)),
    );
  const libraryVersionSql = (provider: string) => `
    SELECT pg_collation_actual_version(min(oid)) AS version FROM pg_collation
    WHERE collprovider = '${provider}' AND collname !~ '^(C|POSIX|ucs_basic)'`;
  const rows = await query(`
    SELECT oid::text, datname::text AS name, quote_ident(datname) AS quoted, datistemplate, d ->> 'datcollversion' AS built,
      d ->> 'datlocprovider' AS provider, coalesce(d ->> 'datlocale', d ->> 'daticulocale', d ->> 'datcollate') AS locale
    FROM pg_database, to_jsonb(pg_database) d WHERE datallowconn ORDER BY pg_database.oid`);
  const versions = new Map<string, string>();
  const databases: DatabaseCollation[] = [];
  for (const { oid, name, quoted, datistemplate, built, provider, locale } of rows) {
    const key = `${String(provider)} ${String(locale)}`;
    const isPlain = PLAIN_LOCALE.test(String(locale));
    const sql = isBefore15
      ? libraryVersionSql("c")
      : `SELECT pg_database_collation_actual_version(${Number(oid)}::oid) AS version`;
    const actual = versions.get(key) ?? (isPlain ? "" : await queryVersion(sql));
    versions.set(key, actual);
    databases.push({
      name: String(name),
      isTemplate: datistemplate === true,
      defaultCollation: {
        database: String(quoted),
        collation: "",
        locale: normalizeLocale(String(locale)),
        built: isPlain ? null : (built as string | null),
        actual,
      },
    });
  }
  return { icu: await queryVersion(libraryVersionSql("i")), databases };
}
