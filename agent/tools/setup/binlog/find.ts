/**
 * Finds the MariaDB or MySQL server that a package has installed on this host, and reads the options with which it
 * starts.
 */
import { existsSync, readFileSync, realpathSync } from "node:fs";
import { basename, join } from "node:path";
import { parseDefaults, PROGRAM_DIRECTORIES, DEFAULT_DATA_DIRECTORY } from "../../../engine/binlog/server/defaults.ts";
import type { Host } from "../host.ts";
import type { LocalServer } from "../server.ts";
import { isAlias, isEmptyDirectory, unitText } from "../unit-files.ts";
import type { SetupDialect } from "./dialect.ts";
import { hostPath } from "../../../os/file-changes.ts";

export type ServerOptions = ReadonlyMap<string, string>;

export async function packagedServers(dialect: SetupDialect, host: Host): Promise<LocalServer[]> {
  const { unit, text } = findUnit(dialect, host);
  const binDirectory = findBinDirectory(dialect, host);
  if (unit === null || binDirectory === null) return [];
  const options = await readOptionFiles(host, join(binDirectory, dialect.program), parseDefaultsFile(text));
  const server = serverAt(dialect, host, getDataDirectory(options));
  return server === null ? [] : [{ ...server, starter: { kind: "unit", unit } }];
}

/**
 * Finds the server's systemd unit and its text. Aliases are skipped: MariaDB's packages also install the names of
 * MySQL's units, and MySQL's units are aliases of each other.
 */
function findUnit({ units }: SetupDialect, host: Host): { unit: string | null; text: string } {
  const unit = units.find((each) => unitText(host, each) !== "" && !isAlias(host, each)) ?? null;
  return { unit, text: unit === null ? "" : unitText(host, unit) };
}

/**
 * Describes a stopped server that belongs to no package, or an empty directory for a new one. Returns null if the
 * directory is neither.
 */
export function serverAt(dialect: SetupDialect, host: Host, dataDirectory: string): LocalServer | null {
  if (detectEngine(host, dataDirectory) !== dialect.engine && !isEmptyDirectory(host, dataDirectory)) return null;
  return {
    engine: dialect.engine,
    name: dataDirectory,
    dataDirectory,
    mainProcess: null,
    starter: { kind: "nobody" },
    binDirectory: findBinDirectory(dialect, host),
    logFile: null,
  };
}

/** Tells the engines apart by `mysql.ibd`, because only MySQL keeps its system tables in that one file. */
function detectEngine(host: Host, dataDirectory: string): SetupDialect["engine"] | null {
  const has = (name: string): boolean => existsSync(hostPath(host, join(dataDirectory, name)));
  return has("mysql.ibd") ? "mysql" : has("mysql") ? "mariadb" : null;
}

/**
 * Finds the directory of the server program: the one in the unit's ExecStart, or else a usual one. The link `mysqld` in
 * MariaDB's packages does not count as MySQL.
 */
function findBinDirectory(dialect: SetupDialect, host: Host): string | null {
  const { program } = dialect;
  const named = new RegExp(`^ExecStart=(/\\S+)/${program}(?:\\s|$)`, "m").exec(findUnit(dialect, host).text)?.[1];
  const hasProgram = (directory: string): boolean => {
    const path = hostPath(host, join(directory, program));
    return existsSync(path) && basename(realpathSync(path)).startsWith(program);
  };
  return [...(named === undefined ? [] : [named]), ...PROGRAM_DIRECTORIES].find(hasProgram) ?? null;
}

function getDataDirectory(options: ServerOptions): string {
  return (options.get("datadir") ?? DEFAULT_DATA_DIRECTORY).replace(/(?<=.)\/+$/, "");
}

/**
 * Returns the `--defaults-file` with which a server was or will be started, or null if it reads the usual option files.
 */
export function findDefaultsFile(dialect: SetupDialect, host: Host, { mainProcess }: LocalServer): string | null {
  return parseDefaultsFile(mainProcess === null ? findUnit(dialect, host).text : commandLine(mainProcess));
}

function parseDefaultsFile(text: string): string | null {
  return /--defaults-file=([^\s"']+)/.exec(text)?.[1] ?? null;
}

/** Returns all options of a server, from its files and its command line. The names are spelt with dashes. */
export async function readServerOptions(
  dialect: SetupDialect,
  host: Host,
  server: LocalServer,
): Promise<ServerOptions> {
  const { mainProcess, binDirectory } = server;
  const inFiles =
    binDirectory === null
      ? new Map<string, string>()
      : await readOptionFiles(host, join(binDirectory, dialect.program), findDefaultsFile(dialect, host, server));
  return mainProcess === null ? inFiles : new Map([...inFiles, ...parseDefaults(commandLine(mainProcess))]);
}

async function readOptionFiles(host: Host, program: string, defaultsFile: string | null): Promise<ServerOptions> {
  const defaultsArgs = defaultsFile === null ? [] : [`--defaults-file=${defaultsFile}`];
  return parseDefaults((await host.run(program, [...defaultsArgs, "--print-defaults"])).stdout);
}

function commandLine(pid: number): string {
  return readFileSync(`/proc/${pid}/cmdline`, "utf8").replaceAll("\0", " ");
}

/** Returns the version of the installed program, such as `10.11.6-MariaDB`, or the empty string if it does not say. */
export async function readInstalledVersion(
  { program }: SetupDialect,
  host: Host,
  server: LocalServer,
): Promise<string> {
  const { stdout } = await host.run(join(server.binDirectory ?? "", program), ["--no-defaults", "--version"]);
  return /Ver (\S+)/.exec(stdout)?.[1] ?? "";
}
