/**
 * The settings that a host refuses even if the coordinator has accepted the document. An operator's token must not give
 * shell access to the host. Spec: APPLY-2
 */
import { whySettingRefused } from "#shared/domain/config-rules.ts";
import type { EngineName } from "#shared/domain/position.ts";
import { Refusal } from "../refusal.ts";
import { changedNames, type ConfigTask } from "./configurer.ts";

interface SettingRules {
  /**
   * Names that are never allowed, in addition to those that `whySettingRefused` refuses: command-line options that are
   * not settings, developer options, and settings that were fixed when the data directory was created.
   */
  never: RegExp;
  /** Settings that run a program, load a library, or grant privileges. */
  code: RegExp;
  path: RegExp;
  /** Settings whose value may contain a slash without being a path. */
  allowsSlash: RegExp;
}

const POSTGRES: SettingRules = {
  never: /^(?:session_replication_role|(?:pre|post)_auth_delay|debug_(?:discard_caches|io_direct))$/,
  code: /(?:^|[._])(?:command|cmd|program|script|librar(?:y|ies)|provider|init|start_proc|postinit|exec\w*)$|^(?:allow_system_table_mods|allow_in_place_tablespaces|lo_compat_privileges|log_file_mode|unix_socket_\w+)$|^(?:plperl|pltcl|plv8|pljava)/,
  path: /[._](?:file|filename|keyfile|dir|destdir|directory|directories|path|location)$(?<!^search_path)/,
  allowsSlash: /^(?:timezone|log_timezone|log_line_prefix)$/,
};

const BINLOG: SettingRules = {
  never:
    /^(?:autoset|keyring_migration|group_replication)_|^(?:chroot|bootstrap|initialize\w*|daemonize|help|verbose|version|upgrade|validate_config|flashback|ansi|console|tc_heuristic_recover|print_defaults|no_defaults|gdb|debug\w*|lower_case_table_names|aria_block_size|innodb_(?:page_size|data_file_path|undo_tablespaces))$/,
  code: /^(?:init_(?:connect|slave|replica|file)|(?:early_)?plugin_\w+|log_error_services|allow_suspicious_udfs|authentication_(?!policy$)\w+|mandatory_roles|activate_all_roles_on_login|proxy_protocol_networks|\w+_proxy_users|log_bin_trust_function_creators|feedback\w*|\w+_key_management\w*|keyring\w*|connect_\w+(?<!timeout))$|_(?:cmd|command)$/,
  path: /(?:dir|dirs|[._]directory|_directories|path|[._]file|filename|basename|_file_priv|socket|ssl_(?:ca|cert|key|crl))$|^(?:log_(?:error|bin|bin_index|tc|isam|ddl_recovery)|relay_log(?:_index)?|language)$/,
  allowsSlash: /time_zone$|^ft_boolean_syntax$/,
};

const CONTROL_CHARACTER = /[^\t -~\u{a0}-\u{10ffff}]/u;

/** Returns why a setting must be listed in `server.config_allow`, or null if it need not be. */
export function whyRisky(engine: EngineName, name: string, value: string): string | null {
  const rules = engine === "postgres" ? POSTGRES : BINLOG;
  if (rules.never.test(name) || rules.code.test(name)) return "can run code or give rights";
  // With a schema before pg_catalog, a superuser's session would resolve another role's functions, operators and types
  // first.
  if (name === "search_path" && /,.*pg_catalog/i.test(value)) return "puts a schema before pg_catalog";
  if (rules.path.test(name) || (value.includes("/") && !rules.allowsSlash.test(name))) return "names a path";
  // A name with a dot belongs to an extension, and there is no telling what an extension does with free text.
  return name.includes(".") && !/^[\p{L}\d ,.:_-]*$/u.test(value) ? "may run code in an extension" : null;
}

/** Throws the Refusal `refused` or `not-allowed`. Values that are already in the files are not checked again. */
export function assertAllowed(engine: EngineName, task: Omit<ConfigTask, "signal">, allowed: readonly string[]): void {
  const { settings, hba } = task.content;
  if (hba.some((line) => CONTROL_CHARACTER.test(line)))
    throw new Refusal("refused", "a line of pg_hba.conf has a control character");
  if (hba.length > 0 && engine !== "postgres") throw new Refusal("refused", "only PostgreSQL has a pg_hba.conf");
  for (const name of changedNames(task)) {
    const value = settings[name];
    if (value === undefined) continue;
    const why = whySettingRefused(engine, name, value);
    if (why !== null) throw new Refusal("refused", why);
    if ((engine === "postgres" ? POSTGRES : BINLOG).never.test(name))
      throw new Refusal("refused", `${name} cannot be set by \`rex config\`: it belongs in the host's own files`);
    const risk = whyRisky(engine, name, value);
    if (risk !== null) assertConsent(`${name} ${risk}`, name, allowed);
  }
}

/** Throws unless `entry` is listed in `server.config_allow`. */
export function assertConsent(found: string, entry: string, allowed: readonly string[]): void {
  if (allowed.includes(entry)) return;
  const remedy = `add ${entry} to config_allow under [server] in each member's agent.toml, and restart the agents`;
  throw new Refusal("not-allowed", `${found}, and this host does not allow it: ${remedy}`);
}
