/** Finds the MariaDB or MySQL server that this host's package knows, and reads the options with which it starts. */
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

/** MariaDB's packages answer to the names of MySQL's units too, and those to each other's. */
function unitIn({ units }: SetupDialect, host: Host): { unit: string | null; text: string } {
  const unit = units.find((each) => unitText(host, each) !== "" && !isAlias(host, each)) ?? null;
  return { unit, text: unit === null ? "" : unitText(host, unit) };
}

/** A server that is down and belongs to no package, or a place for one; null if there is none. */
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

/** Only MySQL keeps its own tables in one file. */
function engineIn(host: Host, dataDirectory: string): SetupDialect["engine"] | null {
  const has = (name: string): boolean => existsSync(on(host, join(dataDirectory, name)));
  return has("mysql.ibd") ? "mysql" : has("mysql") ? "mariadb" : null;
}

/** Where its unit has the program, or else where packages do. MariaDB's packages have a link called `mysqld`. */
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

/** The option file that a server was, or will be, told to read alone; null where it reads the usual ones. */
export function defaultsFileOf(dialect: SetupDialect, host: Host, { mainProcess }: LocalServer): string | null {
  return defaultsFileIn(mainProcess === null ? unitIn(dialect, host).text : commandLine(mainProcess));
}

function defaultsFileIn(text: string): string | null {
  return /--defaults-file=([^\s"']+)/.exec(text)?.[1] ?? null;
}

/** Every option of a server, by its name with dashes: those of its files, and those that it was started with. */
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
