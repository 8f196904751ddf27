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
import { isSameDirectory, packagedCluster } from "./packaging.ts";
import { settingIn, settingsFiles, type SettingsFile } from "./setting-files.ts";

/** Marks where the agent's own settings begin on the command line. No operator would pass an empty recovery target. */
export const FIRST_OWN_SETTING = "recovery_target=";

/** Options that take a value (`postgres --help`). */
const TAKES_VALUE = /^-[BcCDdfhkNprStW]/;
/** Not carried over, because the agent's configuration sets them. */
const AGENTS = ["port", "data_directory"];
const RULES = { hba_file: "pg_hba.conf", ident_file: "pg_ident.conf" };

/** Settings that a distribution's package passes to its server when the configuration files do not set them. */
const PACKAGES = [...Object.keys(RULES), "external_pid_file", "unix_socket_directories"];
/**
 * This file shows that Patroni managed the server. Patroni passes settings such as `max_connections` on the command
 * line, and also writes them to `postgresql.conf`.
 */
const LEFT_BY_PATRONI = "patroni.dynamic.json";

type Server = Pick<PostgresOptions, "dataDirectory" | "configFile">;
type Settings = Map<string, string>;

interface Started {
  settings: Settings;
  /** The arguments that are not named settings. */
  others: string[];
}

/**
 * Returns the arguments for any call of `postgres -D`. The list is empty if the configuration is in the data directory
 * and the operator passed no arguments.
 */
export function operatorArguments(server: Server): string[] {
  const { settings, others } = operatorSettings(server);
  return [...others, ...[...settings].flatMap(([name, value]) => ["-c", `${name}=${value}`])];
}

/** The operator's value of a setting, read without a running server. Null where the server's default applies. */
export function operatorSetting(server: Server, wanted: string): string | null {
  return operatorValues(server, [wanted])[0]?.value ?? null;
}

/** Like `operatorSetting`, for several settings. Those that have the server's default are omitted. */
export function operatorValues(server: Server, wanted: string[]): Setting[] {
  const { settings } = operatorSettings(server);
  const files = settingsFiles(settings.get("config_file") ?? join(server.dataDirectory, "postgresql.conf"));
  return wanted.flatMap((name) => {
    const value = settings.get(name) ?? configuredSetting(server.dataDirectory, name) ?? settingIn(files, name);
    return value === null ? [] : [{ name, value }];
  });
}

/** Returns the operator's `restore_command`, even while a freeze hides it, or an empty string if there is none. */
export function operatorRestoreCommand(server: Server): string {
  const shown = operatorSetting(server, "restore_command");
  if (shown !== "") return shown ?? "";
  const file = operatorSettings(server).settings.get("config_file") ?? join(server.dataDirectory, "postgresql.conf");
  const kept = configuredSetting(server.dataDirectory, KEPT_RESTORE_COMMAND);
  return kept ?? settingIn(settingsFiles(file), "restore_command") ?? "";
}

function operatorSettings({ dataDirectory, configFile }: Server): Started {
  const started = startedWith(dataDirectory);
  const { settings } = started;
  const packaged = packagedCluster(dataDirectory)?.configFile;
  const file = configFile ?? settings.get("config_file") ?? packaged;
  if (file !== undefined && file !== settings.get("config_file")) placeConfiguration(settings, file);
  const files = settingsFiles(file ?? join(dataDirectory, "postgresql.conf"));
  if (existsSync(join(dataDirectory, LEFT_BY_PATRONI))) leaveToFiles(settings, files, [...settings.keys()]);
  else if (file !== undefined && file === packaged) leaveToFiles(settings, files, PACKAGES);
  return started;
}

/**
 * Drops the named command-line settings that the files also set. The files must win, because that is where the operator
 * changes them.
 */
function leaveToFiles(settings: Settings, files: SettingsFile[], names: string[]): void {
  for (const name of names) if (settingIn(files, name) !== null) settings.delete(name);
}

/** The arguments of the last start, without the agent's own. */
function startedWith(dataDirectory: string): Started {
  const settings: Settings = new Map();
  const others: string[] = [];
  const words = wordsOf(readIfExists(join(dataDirectory, "postmaster.opts")) ?? "");
  const ownFrom = words.indexOf(FIRST_OWN_SETTING);
  const given = ownFrom === -1 ? words : words.slice(0, ownFrom - 1);
  for (let at = 0; at < given.length; at += 1) {
    const word = given[at] ?? "";
    if (word.startsWith("--")) addSetting(settings, word.slice(2));
    else if (!TAKES_VALUE.test(word)) others.push(word);
    else {
      const value = word.length > 2 ? word.slice(2) : (given[(at += 1)] ?? "");
      const letter = word.charAt(1);
      if (letter === "c") addSetting(settings, value);
      else if (letter === "D") placeDirectory(settings, value, dataDirectory);
      // If the agent started the server, `-k` comes from its first version and names the agent's own directory, so it
      // is dropped.
      else if (letter === "k" && ownFrom === -1) settings.set("unix_socket_directories", value);
      else if (!"kpC".includes(letter)) others.push(`-${letter}`, value);
    }
  }
  for (const name of AGENTS) settings.delete(name);
  for (const name of ["config_file", ...Object.keys(RULES)]) {
    // The file has been moved since that start.
    if (!existsSync(settings.get(name) ?? "/")) settings.delete(name);
  }
  return isUpgrade(others) ? { settings: filesIn(settings), others: [] } : { settings, others };
}

/**
 * pg_upgrade starts servers only for its own use (`-b`), with settings such as `fsync=off` that must not be carried
 * over.
 */
function isUpgrade(others: string[]): boolean {
  return others.includes("-b");
}

function filesIn(settings: Settings): Settings {
  return new Map([...settings].filter(([name]) => name.endsWith("_file")));
}

function addSetting(settings: Settings, text: string): void {
  const at = text.indexOf("=");
  if (at > 0) settings.set(text.slice(0, at).replaceAll("-", "_").toLowerCase(), text.slice(at + 1));
}

/** `-D` may name the directory of the configuration, which in turn names the data directory. */
function placeDirectory(settings: Settings, directory: string, dataDirectory: string): void {
  const file = join(directory, "postgresql.conf");
  if (isAbsolute(directory) && !isSameDirectory(directory, dataDirectory) && existsSync(file))
    placeConfiguration(settings, file);
}

/**
 * The server looks for `pg_hba.conf` and `pg_ident.conf` in the `-D` directory. The agent passes the data directory as
 * `-D`, so it must explicitly name the files next to `postgresql.conf`.
 */
function placeConfiguration(settings: Settings, file: string): void {
  settings.set("config_file", file);
  const files = settingsFiles(file);
  for (const [name, fileName] of Object.entries(RULES)) {
    const path = join(dirname(file), fileName);
    if (!settings.has(name) && settingIn(files, name) === null && existsSync(path)) settings.set(name, path);
  }
}

/** `postmaster.opts` holds the unquoted program path, then each argument in double quotes, without escapes. */
function wordsOf(text: string): string[] {
  const from = text.indexOf(' "');
  return from === -1 ? [] : text.slice(from + 2, text.lastIndexOf('"')).split('" "');
}
