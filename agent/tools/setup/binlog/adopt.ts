/**
 * Writes an additional option file on a host that joins. It holds the options that the primary's operator has set and
 * that differ from this host's files.
 */
import { existsSync } from "node:fs";
import { dirname, isAbsolute, join } from "node:path";
import { isCommonSetting, toVariableName } from "#shared/domain/host-settings.ts";
import { chooseKeyFiles, checkLibraries, checkVersionSeries, formatSetting, checkMemory } from "../adoption.ts";
import type { AdoptionInput, Adoption } from "../adoption.ts";
import type { Host } from "../host.ts";
import type { FoundServer } from "../server.ts";
import { readHostFacts } from "../../../engine/configuration.ts";
import { managedChanges } from "../../../engine/binlog/config/files.ts";
import { type ParsedOption, quoteOptionValue } from "../../../engine/binlog/connection/option-file.ts";
import { isList, readServerOptionFiles, splitOffOptions } from "../../../engine/binlog/server/option-files.ts";
import { queryGlobalVariables } from "./administrator.ts";
import type { SetupDialect, GlobalVariables } from "./dialect.ts";
import { ManagedOptionFile } from "../../../engine/binlog/config/own-options.ts";
import { putFile, SetupError, readIfExistsForSetup } from "../../../os/file-changes.ts";
import type { Task } from "../tasks.ts";
import { CERTIFICATE_FILE } from "../../../engine/server-key.ts";
import { readInstalledVersion } from "./find.ts";

/**
 * The option file for the primary's options. The server reads option files in the order of their names. This name sorts
 * after the package's files and an operator's usual ones, and before the agent's.
 */
const ADOPTED = { file: "y-from-primary.cnf", title: "the primary's configuration" };
const HEADER = [
  "# The primary's configuration when this host joined, where it differed from the other files here. It is yours to change.",
  "# It overrides the files before it. `loose-` lets the server start before the plugin of an option is installed.",
];

/**
 * Options that are not copied from the primary. Some are host-specific and are not server variables. The others are set
 * by setup or the agent, although they are not in the dialect's `startSettings`.
 */
const NOT_ADOPTED =
  /^(?:user|chroot|(?:skip_|disable_)?log_bin|log_basename|skip_networking|skip_grant_tables|max_connect_errors|gtid_domain_id|slave_connections_needed_for_purge|(?:plugin_)?(?:wsrep|mysqlx|group_replication).*|log_slave_updates|slave_preserve_commit_order)$/;
/** Server variables that cannot be set in an option file. */
const NO_OPTION =
  /^(?:(?:foreign_key|unique)_checks|tx_read_only|sql_(?:auto_is_null|big_selects|buffer_result|notes|quote_show_create|safe_updates|select_limit|warnings)|(?:character_set|collation)_(?:client|connection|results|database))$/;
const KEY_FILES = /^(?:ssl_(?:ca|capath|cert|key|crl|crlpath)|file_key_management_file(?:name|key)|keyring_\w+_data)$/;
/**
 * Settings that are fixed when the data directory is created, with their defaults. A server with other values cannot
 * open the data.
 */
const DATA_FORMAT_DEFAULTS = { lower_case_table_names: "0", innodb_page_size: "16384" };

export async function adopt(
  dialect: SetupDialect,
  host: Host,
  found: FoundServer,
  input: AdoptionInput,
): Promise<Adoption> {
  const { primary, keeps, keepsAll } = input;
  const { configFile, account } = found.facts;
  const optionFile = new ManagedOptionFile(host, configFile, ADOPTED);
  const path = join(dirname(optionFile.path), ADOPTED.file);
  const read = (): ParsedOption[] => readServerOptionFiles(dialect.engine, primary.series, configFile);
  // Ignore the options in the adopted file itself, which an interrupted setup may already have written.
  const [inFiles] = splitOffOptions(read(), readIfExistsForSetup(path)?.split("\n") ?? []);
  const own = toValueMap(inFiles);
  const setByAgent = new Set(Object.keys(dialect.startSettings).map(toVariableName));
  const isAdopted = ([option, value]: ParsedOption): boolean => {
    const name = toVariableName(option);
    const isPath = /(?:^|[=;])\//.test(value ?? "") && !name.startsWith("init_");
    return (
      isCommonSetting(dialect.engine, name) &&
      !NOT_ADOPTED.test(name) &&
      !NO_OPTION.test(name) &&
      !setByAgent.has(name) &&
      !keeps(name) &&
      !isPath
    );
  };
  const primaryValues = toValueMap(primary.options);
  const keys = chooseKeyOptions(input, primaryValues, own);
  const running: GlobalVariables = found.facts.role === "down" ? {} : await queryGlobalVariables(found.facts);
  // Whether the option can be left out, because this host's freshly installed server already has that value by default.
  const isDefault = ([name, value]: ParsedOption): boolean =>
    !own.has(name) &&
    running[name] === value &&
    !primary.options.some(([other, was]) => toVariableName(other) === name && was !== value);
  const options = selectChangedOptions(
    [
      // An option that only this host's files set gets the value that the primary runs with.
      ...[...own.keys()].flatMap((name): ParsedOption[] =>
        primaryValues.has(name) || !(name in primary.running) ? [] : [[name, primary.running[name] ?? ""]],
      ),
      ...primary.options.filter((option) => !isDefault(option)),
    ]
      .filter(isAdopted)
      .concat(keys.taken),
    inFiles,
  );
  const managed = primary.managed.filter(isAdopted);
  const plugins = own.get("plugin_dir") ?? running["plugin_dir"] ?? primary.running["plugin_dir"] ?? "";
  const libraries = checkLibraries(host, input, (name) => existsSync(join(plugins, name)));
  const version = await readInstalledVersion(dialect, host, found.server);
  const write = async (): Promise<void> => {
    const content = [...HEADER, `[${dialect.program}]`, ...options.map(formatLooseOption), ""].join("\n");
    // The file may hold passwords, so others must not read it.
    putFile({ path, content, mode: 0o640, owner: { uid: host.container ? account.uid : 0, gid: account.gid } });
    const settings = Object.fromEntries(managed.map(([name, value]) => [name, value ?? "1"]));
    const changes = [
      ...(path === optionFile.path ? [] : optionFile.put([`!include ${path}`], { what: "", details: [] })),
      ...managedChanges(configFile, { settings, hba: [] }, account.gid),
    ];
    for (const change of changes) await change.apply();
    assertInEffect([...options, ...managed], toValueMap(read()), path);
  };
  return {
    blockers: [
      ...checkVersionSeries(input, /^\d+\.\d+/.exec(version)?.[0]),
      ...(keepsAll ? [] : libraries),
      ...checkMemory(input, "innodb_buffer_pool_size"),
      ...checkDataFormat(dialect, input, own),
      ...checkTimeZone(input),
      ...keys.blockers,
    ],
    tasks: keepsAll ? libraries : keys.tasks,
    details: [
      `into ${path}; this host's other files stay`,
      ...[...options, ...managed].map(([name, value]) => formatSetting(dialect.engine, toVariableName(name), value)),
    ],
    write,
  };
}

/** Maps each variable to its value. If an option is repeated, the last one wins. */
function toValueMap(options: readonly ParsedOption[]): Map<string, string | null> {
  return new Map(options.map(([name, value]) => [toVariableName(name), value]));
}

/**
 * Returns the options of `wanted` whose values differ from those in this host's files (`inFiles`). If `wanted` repeats
 * an option, only its last value counts, unless the option is a list.
 */
function selectChangedOptions(wanted: readonly ParsedOption[], inFiles: readonly ParsedOption[]): ParsedOption[] {
  const own = toValueMap(inFiles);
  return wanted.filter(([option, value], at) => {
    const name = toVariableName(option);
    const isSame = ([other]: ParsedOption) => toVariableName(other) === name;
    if (isList(name)) return !inFiles.some((each) => isSame(each) && each[1] === value);
    return wanted.findLastIndex(isSame) === at && own.get(name) !== value;
  });
}

function formatLooseOption([name, value]: ParsedOption): string {
  const text = value === null ? "" : ` = ${/^[\w.,:+/-]+$/.test(value) ? value : quoteOptionValue(value)}`;
  return `loose-${toVariableName(name)}${text}`;
}

function assertInEffect(written: readonly ParsedOption[], now: ReadonlyMap<string, string | null>, path: string): void {
  const overridden = [...toValueMap(written)].filter(([name, value]) => !isList(name) && now.get(name) !== value);
  if (overridden.length === 0) return;
  const names = overridden.map(([name]) => name).join(",");
  throw new SetupError([
    `an option file after ${path} sets ${names}: remove that there, or add --own-settings ${names}`,
  ]);
}

function chooseKeyOptions(
  input: AdoptionInput,
  primaryValues: ReadonlyMap<string, string | null>,
  own: ReadonlyMap<string, string | null>,
): ReturnType<typeof chooseKeyFiles> {
  const stripFilePrefix = (value: string | null | undefined) => value?.replace(/^FILE:/, "") ?? "";
  const named = [...primaryValues].filter(
    ([name, value]) => KEY_FILES.test(name) && isAbsolute(stripFilePrefix(value)) && !value?.endsWith(CERTIFICATE_FILE),
  );
  const paths = named.map(([name, value]) => [name, stripFilePrefix(value)] as const);
  const found = chooseKeyFiles(input, paths, (name) => stripFilePrefix(own.get(name)));
  return { ...found, taken: found.taken.map(([name]) => [name, primaryValues.get(name) ?? ""]) };
}

function checkDataFormat(
  { program }: SetupDialect,
  { primary, keeps }: AdoptionInput,
  own: ReadonlyMap<string, string | null>,
): Task[] {
  const parseSize = (value: string) => Number.parseInt(value, 10) * (/k$/i.test(value) ? 1_024 : 1);
  const lines = Object.entries(DATA_FORMAT_DEFAULTS).flatMap(([name, defaultValue]) => {
    const [wanted, value] = [Number(primary.running[name]), own.has(name) ? (own.get(name) ?? "1") : defaultValue];
    return keeps(name) && parseSize(value) !== wanted ? [`${name} = ${wanted}`] : [];
  });
  const why =
    "A copy needs the values with which the primary's data was made. Write this to an option file, and do not restart the server";
  return lines.length === 0 ? [] : [{ why, lines: [`[${program}]`, ...lines] }];
}

function checkTimeZone({ primary: { running, zone }, keeps }: AdoptionInput): Task[] {
  const here = readHostFacts().zone;
  if (running["default_time_zone"] !== "SYSTEM" || keeps("default_time_zone") || here.offsets === zone.offsets)
    return [];
  const name = zone.name.replaceAll(/[^\w/+-]/g, "");
  const why = `The primary uses the time zone of its host, ${name}, and this host has ${here.name}. Add --own-settings default_time_zone, or run`;
  return [{ why, lines: [`timedatectl set-timezone ${name}`] }];
}
