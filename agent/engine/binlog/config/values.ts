/**
 * Reads the values of a MariaDB or MySQL server's settings: the current ones, and those that it would have after a
 * restart.
 */
import { join } from "node:path";
import { isCommonSetting } from "#shared/domain/host-settings.ts";
import { commandAs } from "../../../os/account.ts";
import type { ConfigTask } from "../../config/configurer.ts";
import { whyRisky } from "../../config/refusals.ts";
import { Scratch } from "../../config/scratch.ts";
import type { ServerConnection } from "../connection/connection.ts";
import type { Dialect } from "../dialect.ts";
import type { BinlogOptions } from "../options.ts";
import { normaliseValue, serverOptions } from "../probe/pending-settings.ts";
import { formatOptionLine, type Option, toOptionName, settingsToOptions } from "./files.ts";
import { selectNeededOptions } from "../server/needed-options.ts";

export const QUERY_TIMEOUT_MS = 10_000;

export type VariableValues = ReadonlyMap<string, string>;

export interface ConfiguredServer {
  options: BinlogOptions;
  dialect: Dialect;
}

export async function readGlobalVariables(connection: ServerConnection): Promise<VariableValues> {
  const rows = await connection.query("SHOW GLOBAL VARIABLES", QUERY_TIMEOUT_MS);
  return new Map(rows.map((row) => [String(row["Variable_name"]).toLowerCase(), String(row["Value"])]));
}

export function withScratch<T>(
  { options }: ConfiguredServer,
  { signal }: ConfigTask,
  use: (scratch: Scratch) => Promise<T>,
): Promise<T> {
  const buildCommand = (path: string, args: string[]) =>
    commandAs(options.runAs, { path, args, defaultEnv: {}, fileEnv: {}, forcedEnv: {} });
  return Scratch.with({ ...options, buildCommand }, signal, use);
}

export function serverProgramPath({ options, dialect }: ConfiguredServer): string {
  return join(options.binDirectory, dialect.program.name);
}

/** Splits the host's options into those that the server reads before the options of `rex config`, and those after. */
export function splitHostOptions(
  { options, dialect }: ConfiguredServer,
  { previous }: Pick<ConfigTask, "previous">,
  version: string,
): Record<"before" | "after", Option[]> {
  const all = serverOptions({ ...options, engine: dialect.engine, version });
  const own = settingsToOptions(previous);
  const at = all.findLastIndex((_, from) =>
    own.every(([name, value], index) => all[from + index]?.join() === `${name},${value}`),
  );
  if (own.length === 0 || at === -1) return { before: all, after: [] };
  return { before: all.slice(0, at), after: all.slice(at + own.length) };
}

/**
 * Options that the temporary test server does not get. It has no encryption keys, time zone tables, user tables or
 * installed engines, and the agent's arguments control its logging.
 */
const NOT_FOR_SCRATCH =
  /encrypt|time_zone$|storage_engine$|^(?:skip|disable)_(?!name_resolve)|^(?:log_bin|user|innodb_ft_\w+_table)$/;
const INSTALLATION_OPTIONS =
  /^(?:basedir|plugin-dir|plugin-maturity|plugin-load-add|lc-messages-dir|character-sets-dir)$/;

/**
 * Selects the options that say where the server's programs, plugins, messages and character sets are installed. Options
 * that load a plugin are included if the plugin touches nothing outside the server.
 */
export function selectInstallationOptions({ options }: ConfiguredServer, lines: readonly Option[]): Option[] {
  const dashed = lines.map(([name, value]): Option => [name.replaceAll("_", "-"), value]);
  return selectNeededOptions([], dashed, options.dataDirectory).filter(
    ([name, value]) => INSTALLATION_OPTIONS.test(name) && !(name === "plugin-load-add" && /key|clone/.test(value)),
  );
}

/**
 * Selects the options that a temporary test server can safely use, because they refer to no file or other resource of
 * the real server. Options listed in `names` are always selected.
 */
export function selectHarmlessOptions(
  { dialect: { engine } }: ConfiguredServer,
  lines: readonly Option[],
  names: readonly string[] = [],
): Option[] {
  return lines.filter(
    ([name, value]) =>
      names.includes(name) ||
      (isCommonSetting(engine, name) && whyRisky(engine, name, value) === null && !NOT_FOR_SCRATCH.test(name)),
  );
}

/**
 * Formats an option file. An option that is not `known` may belong to a plugin that is installed only on the real
 * server, so it gets the prefix `loose_`. Known options do not, because MariaDB would then ignore an invalid value too.
 */
export function formatOptionFile(lines: readonly Option[], known: VariableValues): string {
  const texts = lines.map(([name, value]) => formatOptionLine([known.has(name) ? name : `loose_${name}`, value]));
  return ["[mysqld]", ...texts, ""].join("\n");
}

/**
 * Runs the server's executable with `--verbose --help` on these options. It prints the value of each option that it
 * knows, in bytes, capped to its limits, and with aliases resolved. Throws the Refusal `invalid-setting`.
 */
export async function readStartupValues(
  server: ConfiguredServer,
  scratch: Scratch,
  lines: readonly Option[],
  known: VariableValues = new Map(),
): Promise<VariableValues> {
  const file = scratch.write("help.cnf", formatOptionFile(lines, known));
  const end = await scratch.run([
    serverProgramPath(server),
    `--defaults-file=${file}`,
    `--datadir=${scratch.home}`,
    "--verbose",
    "--help",
  ]);
  const table = end.stdout.split(/^-{10,} -{10,}\n/m)[1]?.split("\n\n")[0];
  if (!end.ok || table === undefined) throw scratch.failure("invalid-setting", "the server refuses it", end);
  const rows = table.split("\n").map((row): Option => {
    const [, name = "", value = ""] = /^(\S+) *(.*)$/.exec(row) ?? [];
    return [name.toLowerCase().replaceAll("-", "_"), value];
  });
  return new Map(rows);
}

/** `--help` prints these options before the server has computed their final values. */
const UNRELIABLE = /^(?:character_set_server|collation_server|innodb_io_capacity_max)$/;

/**
 * Computes the value that each of the task's settings would have after a restart. Null stands for the server's default.
 */
export async function computeWantedValues(
  server: ConfiguredServer,
  scratch: Scratch,
  task: ConfigTask,
  lines: readonly Option[],
): Promise<{ wanted: Map<string, string | null>; known: VariableValues }> {
  const names = task.names.map(toOptionName);
  const parts = selectInstallationOptions(server, lines);
  const options = [...parts, ...selectHarmlessOptions(server, lines, names)];
  const known = await readStartupValues(server, scratch, options, await readStartupValues(server, scratch, parts));
  const findWritten = (name: string) => lines.findLast(([each]) => each === name)?.[1] ?? null;
  const computeValue = (name: string): string | null => {
    const [written, printed] = [findWritten(name), known.get(name)];
    // The time zone and the character set need an explicit value instead of null. For them, MariaDB's `SET GLOBAL ... =
    // DEFAULT` restores the value with which the server was started.
    if (name === "default_time_zone") return written ?? "SYSTEM";
    if (name === "character_set_server" && (written ?? findWritten("collation_server")) === null)
      return printed ?? null;
    // Where `--help` prints no value or a wrong one, the value from the option files is used. A printed path, for
    // example, would point into the temporary directory.
    if (printed === undefined || UNRELIABLE.test(name) || whyRisky(server.dialect.engine, name, printed) !== null)
      return written;
    return printed === "(No default value)" ? written : printed;
  };
  return { wanted: new Map(task.names.map((name) => [name, computeValue(toOptionName(name))])), known };
}

/** Compares two values regardless of their spelling, their unit, and the order of a list. */
export function isSameValue(a: string, b: string): boolean {
  const [one, other] = [a, b].map((value) => normaliseValue(value).replace(/^utf8(?=_|$)/, "utf8mb3"));
  return one === other;
}

/** Parses a number with an optional unit such as `M`. Returns NaN for anything else. */
export function parseNumericValue(value: string): number {
  return /^-?\d/.test(value) ? Number(normaliseValue(value)) : Number.NaN;
}

/** Whether `actual` can be the result of rounding `wanted` to a block size. */
export function isRounded(wanted: string, actual: string): boolean {
  return (
    parseNumericValue(wanted) > 1_024 && Math.abs(parseNumericValue(actual) / parseNumericValue(wanted) - 1) < 0.25
  );
}
