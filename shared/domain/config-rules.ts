/**
 * Decides which settings `rex config` accepts, and applies an operator's edit to produce the next document. The values
 * themselves are validated on the hosts.
 */
import { settingKind } from "./host-settings.ts";
import type { EngineName } from "./position.ts";
import type { ConfigContent } from "./messages.ts";
import { MAX_CONFIG } from "./wire/limits.ts";

export interface ConfigEdit {
  /** Null removes a setting. */
  settings?: Record<string, string | null> | undefined;
  /** Replaces all lines. */
  hba?: string[] | undefined;
}

interface SettingRestrictions {
  /** Settings that have a different value on each member. */
  hostSpecific: RegExp;
  /** Settings that a guarantee or a failover depends on. A trial on a replica would not reveal a harmful value. */
  guarded: RegExp;
  /**
   * Settings that are guarded too, but may be set to these safe values. `text` describes the values in the error
   * message.
   */
  safeValues: Record<string, [values: RegExp, text: string]>;
}

const ON: SettingRestrictions["safeValues"][string] = [/^(?:on|true|yes|1)$/i, "on"];

const POSTGRES: SettingRestrictions = {
  hostSpecific:
    /^(?:port|listen_addresses|unix_socket_\w+|data_directory|(?:config|hba|ident|external_pid)_file|cluster_name|recovery_min_apply_delay)$/,
  guarded:
    /^(?:include\w*|default_transaction_read_only|data_sync_retry|zero_damaged_pages|ignore_(?:checksum_failure|invalid_pages|system_indexes))$/,
  safeValues: {
    fsync: ON,
    full_page_writes: ON,
    wal_log_hints: ON,
    synchronous_commit: [/^(?:on|true|yes|1|remote_apply)$/i, "on or remote_apply"],
    wal_level: [/^(?:replica|logical)$/i, "replica or logical"],
    max_replication_slots: [/^[1-9]\d+$/, "10 or more"],
    wal_sender_timeout: [/^(?:[1-9]\d{3,} ?(?:ms)?|[1-9]\d* ?(?:s|min|h))$/i, "1s or more"],
  },
};

const BINLOG: SettingRestrictions = {
  hostSpecific:
    /^(?:user|(?:\w+_)?port|\w*socket|\w*bind_address|admin_address|datadir|basedir|pid_file|server_id|server_uuid|report_\w+|relay_log(?:_index)?)$/,
  guarded: new RegExp(
    `^(?:${[
      "(?:loose|skip|disable|enable|maximum|defaults)_(?!name_resolve$|show_database$|external_locking$)\\w+",
      "log_bin(?:_index|_basename)?|log_(?:slave|replica)_updates|sql_log_bin|binlog_error_action",
      "gtid_(?:mode|strict_mode|domain_id|ignore_duplicates)|enforce_gtid_consistency",
      "(?:slave|replica)_(?:exec_mode|skip_errors|preserve_commit_order)|replicate_\\w+|binlog_(?:do|ignore)_db",
      "relay_log_(?:recovery|purge)|persisted_globals_load|innodb_(?:read_only|force_recovery)|(?:tx|transaction)_read_only|wsrep_\\w+",
    ].join("|")})$`,
  ),
  safeValues: {
    sync_binlog: [/^1$/, "1"],
    innodb_flush_log_at_trx_commit: [/^1$/, "1"],
    binlog_format: [/^row$/i, "ROW"],
    encrypt_binlog: [/^(?:off|false|0)$/i, "OFF"],
  },
};

const RULES: Record<EngineName, SettingRestrictions> = { postgres: POSTGRES, mariadb: BINLOG, mysql: BINLOG };
const NAME = /^[a-z][a-z0-9_]*(?:\.[a-z_][a-z0-9_]*)*$/;
/** Control characters could end a line in a configuration file, or hide part of it from a reader. */
const CONTROL_CHARACTERS = /[\p{Cc}\p{Cs}\u2028\u2029\ufeff]/u;

/** What is shown in place of a secret. */
export const SECRET_MASK = "***";

/** Returns why a setting is not allowed in a document, with the remedy, or null if it is allowed. */
export function whySettingRefused(engine: EngineName, name: string, value?: string): string | null {
  if (!NAME.test(name) || name.length > MAX_CONFIG.name)
    return `${JSON.stringify(name.slice(0, MAX_CONFIG.name))} is not the name of a setting: give letters, digits, _ and .`;
  const { hostSpecific, guarded, safeValues } = RULES[engine];
  const kind = settingKind(engine, name);
  if (kind === "agent") return `${name} is set by the agent, as the member's role requires: leave it out`;
  if (kind === "state") return `${name} is not a configuration setting of a server: leave it out`;
  if (hostSpecific.test(name)) return `${name} belongs to one host: set it in that host's own files`;
  if (guarded.test(name)) return `replication or a failover depends on ${name}: leave it out`;
  if (value === undefined) return null;
  if (CONTROL_CHARACTERS.test(value))
    return `the value of ${name} has a line break or another control character: remove that`;
  if (value === SECRET_MASK) return `${SECRET_MASK} is a placeholder for the value of ${name}: give the value itself`;
  const [values, text] = (Object.hasOwn(safeValues, name) && safeValues[name]) || [];
  return values && !values.test(value) ? `replication or a failover depends on ${name}: it must be ${text}` : null;
}

/** Returns the edited content, or an error message if the edit is refused. */
export function applyConfigEdit(engine: EngineName, before: ConfigContent, edit: ConfigEdit): ConfigContent | string {
  const settings = new Map(Object.entries(before.settings));
  const seen = new Set<string>();
  for (const [typed, value] of Object.entries(edit.settings ?? {})) {
    const name = normalizeConfigName(typed);
    if (seen.has(name)) return `${name} is given twice: give it once`;
    seen.add(name);
    // A stored setting can always be removed, even if an extension was dropped or a rule was added since it was stored.
    if (value === null && settings.delete(name)) continue;
    const why = whySettingRefused(engine, name, value ?? undefined);
    if (why !== null) return why;
    if (value === null) return `${name} is not set by \`config\`: \`config\` shows what is`;
    settings.set(name, normalizeUnit(engine, name, value));
  }
  if (engine !== "postgres" && edit.hba?.length) return "only PostgreSQL has a pg_hba.conf: use CREATE USER and GRANT";
  const hba = edit.hba ?? before.hba;
  const badLine = hba.map(whyHbaLineRefused).find((why) => why !== null);
  if (badLine) return badLine;
  const content = { settings: Object.fromEntries([...settings].toSorted(([a], [b]) => (a < b ? -1 : 1))), hba };
  const isTooLarge = settings.size > MAX_CONFIG.settings || JSON.stringify(content).length > MAX_CONFIG.json;
  return isTooLarge
    ? `the configuration would have more than ${MAX_CONFIG.settings} settings or ${MAX_CONFIG.json} characters: keep a part in the hosts' own files`
    : content;
}

function whyHbaLineRefused(line: string, index: number): string | null {
  const where = `line ${index + 1} of the rules`;
  if (CONTROL_CHARACTERS.test(line.replaceAll("\t", " ")))
    return `${where} has a control character: save the file as plain text`;
  return line.includes(`=${SECRET_MASK}`)
    ? `${where} has ${SECRET_MASK} in place of a secret: give the secret itself`
    : null;
}

export function normalizeConfigName(typed: string): string {
  return typed.trim().toLowerCase().replaceAll("-", "_");
}

/**
 * Rewrites a unit to the one spelling that the server accepts. Only settings that hold a size or a time are changed.
 */
function normalizeUnit(engine: EngineName, name: string, value: string): string {
  const isAmount =
    /_(?:size|mem|memory|buffers|limit|packet|depth|after|timeout|delay|naptime|interval|age)$|^log_.*duration/;
  const [, digits, unit] = /^(\d+(?:\.\d+)?) ?([a-z]+)$/i.exec(value) ?? [];
  if (!unit || name.includes(".") || !isAmount.test(name)) return value;
  const isTime = /_(?:timeout|delay|naptime|interval|age)$|duration/.test(name);
  if (isTime) return engine === "postgres" ? `${digits}${unit.toLowerCase()}` : value;
  const prefix = /^([kmgt])(?:i?b)?$/i.exec(unit)?.[1]?.toUpperCase();
  if (prefix === undefined) return value;
  return engine === "postgres" ? `${digits}${prefix === "K" ? "k" : prefix}B` : `${digits}${prefix}`;
}

/** Lists the settings that only one document has, or that have different values in the two. */
export function listChangedSettings({ settings: a }: ConfigContent, { settings: b }: ConfigContent): string[] {
  return [...new Set([...Object.keys(a), ...Object.keys(b)])].filter((name) => a[name] !== b[name]);
}
