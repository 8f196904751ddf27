/**
 * Works out which arguments to start a server with besides the agent's own: the location of a configuration outside the
 * data directory, and whatever the operator passed at the last start. The server records its arguments in
 * `postmaster.opts`, which `pg_ctl restart` also uses.
 */
import { existsSync } from "node:fs";
import { dirname, isAbsolute, join } from "node:path";
import { readIfExists } from "#shared/io/read-file.ts";
import { configuredSetting, KEPT_RESTORE_COMMAND, type Setting } from "./configuration.ts";
import type { PostgresOptions } from "../options.ts";
import { isSameDirectory, findPackagedCluster } from "./packaging.ts";
import { findSettingValue, readSettingsFiles, type SettingsFile } from "./setting-files.ts";

/** Marks where the agent's own settings begin on the command line. No operator would pass an empty recovery target. */
export const FIRST_OWN_SETTING = "recovery_target=";

/** Options that take a value (`postgres --help`). */
const TAKES_VALUE = /^-[BcCDdfhkNprStW]/;
/** Not carried over, because the agent's configuration sets them. */
const AGENT_SETTINGS = ["port", "data_directory"];
const AUTH_FILES = { hba_file: "pg_hba.conf", ident_file: "pg_ident.conf" };

/** Settings that a distribution's package passes to its server when the configuration files do not set them. */
const PACKAGE_SETTINGS = [...Object.keys(AUTH_FILES), "external_pid_file", "unix_socket_directories"];
/**
 * This file shows that Patroni managed the server. Patroni passes settings such as `max_connections` on the command
 * line, and also writes them to `postgresql.conf`.
 */
const PATRONI_MARKER_FILE = "patroni.dynamic.json";

type ServerPaths = Pick<PostgresOptions, "dataDirectory" | "configFile">;
type SettingMap = Map<string, string>;

interface StartArguments {
  settings: SettingMap;
  /** The arguments that are not named settings. */
  others: string[];
}

/**
 * Returns the arguments for any call of `postgres -D`. The list is empty if the configuration is in the data directory
 * and the operator passed no arguments.
 */
export function operatorArguments(server: ServerPaths): string[] {
  const { settings, others } = operatorSettings(server);
  return [...others, ...[...settings].flatMap(([name, value]) => ["-c", `${name}=${value}`])];
}

/** The operator's value of a setting, read without a running server. Null where the server's default applies. */
export function operatorSetting(server: ServerPaths, wanted: string): string | null {
  return operatorValues(server, [wanted])[0]?.value ?? null;
}

/** Like `operatorSetting`, for several settings. Those that have the server's default are omitted. */
export function operatorValues(server: ServerPaths, wanted: string[]): Setting[] {
  const { settings } = operatorSettings(server);
  const files = readSettingsFiles(settings.get("config_file") ?? join(server.dataDirectory, "postgresql.conf"));
  return wanted.flatMap((name) => {
    const value = settings.get(name) ?? configuredSetting(server.dataDirectory, name) ?? findSettingValue(files, name);
    return value === null ? [] : [{ name, value }];
  });
}

/** Returns the operator's `restore_command`, even while a freeze hides it, or an empty string if there is none. */
export function operatorRestoreCommand(server: ServerPaths): string {
  const shown = operatorSetting(server, "restore_command");
  if (shown !== "") return shown ?? "";
  const file = operatorSettings(server).settings.get("config_file") ?? join(server.dataDirectory, "postgresql.conf");
  const kept = configuredSetting(server.dataDirectory, KEPT_RESTORE_COMMAND);
  return kept ?? findSettingValue(readSettingsFiles(file), "restore_command") ?? "";
}

function operatorSettings({ dataDirectory, configFile }: ServerPaths): StartArguments {
  const started = readLastStartArguments(dataDirectory);
  const { settings } = started;
  const packaged = findPackagedCluster(dataDirectory)?.configFile;
  const file = configFile ?? settings.get("config_file") ?? packaged;
  if (file !== undefined && file !== settings.get("config_file")) setConfigurationPaths(settings, file);
  const files = readSettingsFiles(file ?? join(dataDirectory, "postgresql.conf"));
  if (existsSync(join(dataDirectory, PATRONI_MARKER_FILE))) preferFileValues(settings, files, [...settings.keys()]);
  else if (file !== undefined && file === packaged) preferFileValues(settings, files, PACKAGE_SETTINGS);
  return started;
}

/**
 * Drops the named command-line settings that the files also set. The files must win, because that is where the operator
 * changes them.
 */
function preferFileValues(settings: SettingMap, files: SettingsFile[], names: string[]): void {
  for (const name of names) if (findSettingValue(files, name) !== null) settings.delete(name);
}

/** The arguments of the last start, without the agent's own. */
function readLastStartArguments(dataDirectory: string): StartArguments {
  const settings: SettingMap = new Map();
  const others: string[] = [];
  const args = parsePostmasterOpts(readIfExists(join(dataDirectory, "postmaster.opts")) ?? "");
  const ownFrom = args.indexOf(FIRST_OWN_SETTING);
  const given = ownFrom === -1 ? args : args.slice(0, ownFrom - 1);
  for (let at = 0; at < given.length; at += 1) {
    const arg = given[at] ?? "";
    if (arg.startsWith("--")) addSetting(settings, arg.slice(2));
    else if (!TAKES_VALUE.test(arg)) others.push(arg);
    else {
      const value = arg.length > 2 ? arg.slice(2) : (given[(at += 1)] ?? "");
      const letter = arg.charAt(1);
      if (letter === "c") addSetting(settings, value);
      else if (letter === "D") applyDirectoryOption(settings, value, dataDirectory);
      // `-k` is kept only if the operator started the server. If the agent did, `-k` was passed by the first version of
      // Interrex, and names the agent's own socket directory.
      else if (letter === "k" && ownFrom === -1) settings.set("unix_socket_directories", value);
      else if (!"kpC".includes(letter)) others.push(`-${letter}`, value);
    }
  }
  for (const name of AGENT_SETTINGS) settings.delete(name);
  for (const name of ["config_file", ...Object.keys(AUTH_FILES)]) {
    // Drop a path whose file has been moved or deleted since that start.
    if (!existsSync(settings.get(name) ?? "/")) settings.delete(name);
  }
  return isUpgrade(others) ? { settings: pickFileSettings(settings), others: [] } : { settings, others };
}

/**
 * Whether pg_upgrade made the last start, as `-b` shows. It passes settings such as `fsync=off` that must not be
 * carried over.
 */
function isUpgrade(others: string[]): boolean {
  return others.includes("-b");
}

function pickFileSettings(settings: SettingMap): SettingMap {
  return new Map([...settings].filter(([name]) => name.endsWith("_file")));
}

function addSetting(settings: SettingMap, text: string): void {
  const at = text.indexOf("=");
  if (at > 0) settings.set(text.slice(0, at).replaceAll("-", "_").toLowerCase(), text.slice(at + 1));
}

/**
 * Handles `-D`. If that names another directory than the data directory, it is the directory of the configuration
 * files, so their paths are added to `settings`.
 */
function applyDirectoryOption(settings: SettingMap, directory: string, dataDirectory: string): void {
  const file = join(directory, "postgresql.conf");
  if (isAbsolute(directory) && !isSameDirectory(directory, dataDirectory) && existsSync(file))
    setConfigurationPaths(settings, file);
}

/**
 * Sets `config_file`, and by default the `pg_hba.conf` and `pg_ident.conf` next to it. The server would look for those
 * two in the `-D` directory, and the agent passes the data directory as `-D`.
 */
function setConfigurationPaths(settings: SettingMap, file: string): void {
  settings.set("config_file", file);
  const files = readSettingsFiles(file);
  for (const [name, fileName] of Object.entries(AUTH_FILES)) {
    const path = join(dirname(file), fileName);
    if (!settings.has(name) && findSettingValue(files, name) === null && existsSync(path)) settings.set(name, path);
  }
}

/** `postmaster.opts` holds the unquoted program path, then each argument in double quotes, without escapes. */
function parsePostmasterOpts(text: string): string[] {
  const from = text.indexOf(' "');
  return from === -1 ? [] : text.slice(from + 2, text.lastIndexOf('"')).split('" "');
}
