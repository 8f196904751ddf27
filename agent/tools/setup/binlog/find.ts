/**
 * Finds the MariaDB or MySQL server that a package has installed on this host, and reads the options with which it
 * starts.
 */
import { existsSync, readFileSync, realpathSync } from "node:fs";
import { basename, join } from "node:path";
import { parseDefaults, PROGRAM_DIRECTORIES, USUAL_DATA_DIRECTORY } from "../../../engine/binlog/server/defaults.ts";
import type { Host } from "../host.ts";
import type { LocalServer } from "../server.ts";
import { isAlias, isEmptyDirectory, unitText } from "../unit-files.ts";
import type { SetupDialect } from "./dialect.ts";
import { on } from "../../../os/file-changes.ts";

export type Options = ReadonlyMap<string, string>;

export async function packagedServers(dialect: SetupDialect, host: Host): Promise<LocalServer[]> {
  const { unit, text } = unitIn(dialect, host);
  const binDirectory = programsOf(dialect, host);
  if (unit === null || binDirectory === null) return [];
  const options = await optionsInFiles(host, join(binDirectory, dialect.program), defaultsFileIn(text));
  const server = serverAt(dialect, host, directoryIn(options));
  return server === null ? [] : [{ ...server, starter: { kind: "unit", unit } }];
}

/**
 * Aliases are skipped: MariaDB's packages also install the names of MySQL's units, and MySQL's units are aliases of
 * each other.
 */
function unitIn({ units }: SetupDialect, host: Host): { unit: string | null; text: string } {
  const unit = units.find((each) => unitText(host, each) !== "" && !isAlias(host, each)) ?? null;
  return { unit, text: unit === null ? "" : unitText(host, unit) };
}

/**
 * Describes a stopped server that belongs to no package, or an empty directory for a new one. Returns null if the
 * directory is neither.
 */
export function serverAt(dialect: SetupDialect, host: Host, dataDirectory: string): LocalServer | null {
  if (engineIn(host, dataDirectory) !== dialect.engine && !isEmptyDirectory(host, dataDirectory)) return null;
  return {
    engine: dialect.engine,
    name: dataDirectory,
    dataDirectory,
    mainProcess: null,
    starter: { kind: "nobody" },
    binDirectory: programsOf(dialect, host),
    logFile: null,
  };
}

/** Tells the engines apart by `mysql.ibd`, because only MySQL keeps its system tables in that one file. */
function engineIn(host: Host, dataDirectory: string): SetupDialect["engine"] | null {
  const has = (name: string): boolean => existsSync(on(host, join(dataDirectory, name)));
  return has("mysql.ibd") ? "mysql" : has("mysql") ? "mariadb" : null;
}

/**
 * Finds the directory of the server program: the one in the unit's ExecStart, or else a usual one. The link `mysqld` in
 * MariaDB's packages does not count as MySQL.
 */
function programsOf(dialect: SetupDialect, host: Host): string | null {
  const { program } = dialect;
  const named = new RegExp(`^ExecStart=(/\\S+)/${program}(?:\\s|$)`, "m").exec(unitIn(dialect, host).text)?.[1];
  const isThere = (place: string): boolean => {
    const path = on(host, join(place, program));
    return existsSync(path) && basename(realpathSync(path)).startsWith(program);
  };
  return [...(named === undefined ? [] : [named]), ...PROGRAM_DIRECTORIES].find(isThere) ?? null;
}

function directoryIn(options: Options): string {
  return (options.get("datadir") ?? USUAL_DATA_DIRECTORY).replace(/(?<=.)\/+$/, "");
}

/**
 * Returns the `--defaults-file` with which a server was or will be started, or null if it reads the usual option files.
 */
export function defaultsFileOf(dialect: SetupDialect, host: Host, { mainProcess }: LocalServer): string | null {
  return defaultsFileIn(mainProcess === null ? unitIn(dialect, host).text : commandLine(mainProcess));
}

function defaultsFileIn(text: string): string | null {
  return /--defaults-file=([^\s"']+)/.exec(text)?.[1] ?? null;
}

/** Returns all options of a server, from its files and its command line. The names are spelt with dashes. */
export async function optionsOf(dialect: SetupDialect, host: Host, server: LocalServer): Promise<Options> {
  const { mainProcess, binDirectory } = server;
  const inFiles =
    binDirectory === null
      ? new Map<string, string>()
      : await optionsInFiles(host, join(binDirectory, dialect.program), defaultsFileOf(dialect, host, server));
  return mainProcess === null ? inFiles : new Map([...inFiles, ...parseDefaults(commandLine(mainProcess))]);
}

async function optionsInFiles(host: Host, program: string, defaultsFile: string | null): Promise<Options> {
  const only = defaultsFile === null ? [] : [`--defaults-file=${defaultsFile}`];
  return parseDefaults((await host.run(program, [...only, "--print-defaults"])).stdout);
}

function commandLine(pid: number): string {
  return readFileSync(`/proc/${pid}/cmdline`, "utf8").replaceAll("\0", " ");
}
