/**
 * Reads and writes the option file of `rex config`. If the server has no `!includedir`, the options are a block at the
 * end of its main option file.
 */
import { canHoldSecret } from "#shared/domain/host-settings.ts";
import { BLOCK_TITLE, MANAGED_FILE_HEADER } from "../../config/configurer.ts";
import { parseOptionLine, quoteOptionValue } from "../connection/option-file.ts";
import { ManagedOptionFile } from "./own-options.ts";
import type { Change } from "../../../os/file-changes.ts";
import type { ConfigContent } from "#shared/domain/messages.ts";

/** The name starts with `zzz`, because the server reads the files of a directory in alphabetical order. */
export const MANAGED_OPTIONS = { file: "zzz-interrex-config.cnf", title: BLOCK_TITLE };
const PLAIN_FILE = "zzz-settings.cnf";

export type Option = readonly [name: string, value: string];

/** Variables whose option has another name. */
const OPTION_BY_VARIABLE = new Map([
  ["time_zone", "default_time_zone"],
  ["tx_isolation", "transaction_isolation"],
]);

export function toOptionName(name: string): string {
  return OPTION_BY_VARIABLE.get(name) ?? name;
}

/** Returns the name under which `variables` contains the setting, or undefined if it does not. */
export function findVariableName(variables: ReadonlyMap<string, string>, name: string): string | undefined {
  const names = [
    name,
    toOptionName(name),
    ...[...OPTION_BY_VARIABLE].flatMap(([variable, option]) => (option === name ? variable : [])),
  ];
  return names.find((each) => variables.has(each));
}

export function settingsToOptions({ settings }: ConfigContent): Option[] {
  return Object.entries(settings).map(([name, value]) => [toOptionName(name), value]);
}

export function formatOptionLine([name, value]: Option): string {
  return `${name} = ${quoteOptionValue(value)}`;
}

export function managedFile(configFile: string | null, host = { root: "" }): ManagedOptionFile {
  return new ManagedOptionFile(host, configFile, MANAGED_OPTIONS);
}

/** Reads the settings of `rex config`, keyed by option name. */
export function readManaged(configFile: string | null): ConfigContent {
  const options = managedFile(configFile).settings.map(parseOptionLine);
  return { settings: Object.fromEntries(options.map(([name, value]) => [name, value ?? "1"])), hba: [] };
}

/**
 * Returns the file changes that store `content`. If a setting may hold a password, the file is readable only by the
 * server's `group`. Otherwise it stays readable by all, because MySQL's clients complain about an option file that they
 * cannot read.
 */
export function managedChanges(configFile: string | null, content: ConfigContent, group: number): Change[] {
  const file = managedFile(configFile);
  const lines = settingsToOptions(content).map(formatOptionLine);
  if (lines.length === 0) return file.delete();
  // MySQL's list of settings that can hold a secret applies to MariaDB as well.
  const hasSecret = Object.keys(content.settings).some((name) => canHoldSecret("mysql", name));
  return file.put(
    [MANAGED_FILE_HEADER, "[mysqld]", ...lines],
    { what: `write ${file.path}`, details: [] },
    hasSecret ? group : undefined,
  );
}

/**
 * Returns the file changes that turn the options of `rex config` into ordinary options that the operator maintains,
 * with the same values and order. This is used when Interrex is removed.
 */
export function leaveManagedAsPlain(host: { root: string }, configFile: string | null): Change[] {
  return managedFile(configFile, host).dissolve(PLAIN_FILE);
}
