/** Finds the MariaDB server that this host's package knows, and reads the options with which it starts. */
import { existsSync, readFileSync } from "node:fs";
import { dirname, join } from "node:path";
import { parseDefaults } from "../../binlog/server/defaults.ts";
import { on, type Host } from "../../../setup/host.ts";
import type { LocalServer } from "../../../setup/server.ts";
import { isEmptyDirectory, unitText } from "../../../setup/unit-files.ts";

/** Debian's and Red Hat's name for it. */
const UNIT = "mariadb.service";
const PROGRAM_DIRECTORIES = ["/usr/sbin", "/usr/libexec", "/usr/bin"];
const USUAL_DATA_DIRECTORY = "/var/lib/mysql";

export type Options = ReadonlyMap<string, string>;

export async function packagedServers(host: Host): Promise<LocalServer[]> {
  const text = unitText(host, UNIT);
  const binDirectory = programsOf(host);
  if (text === "" || binDirectory === null) return [];
  const options = await optionsInFiles(host, binDirectory, defaultsFileIn(text));
  const dataDirectory = directoryIn(options);
  const server = serverAt(host, dataDirectory);
  return server === null ? [] : [{ ...server, starter: { kind: "unit", unit: UNIT } }];
}

/** A server that is down and belongs to no package, or a place for one; null if there is none. */
export function serverAt(host: Host, dataDirectory: string): LocalServer | null {
  const isPlace = isTheServers(host, dataDirectory) || isEmptyDirectory(host, dataDirectory);
  return isPlace ? serverOf(host, dataDirectory) : null;
}

function isTheServers(host: Host, dataDirectory: string): boolean {
  return existsSync(on(host, join(dataDirectory, "mysql")));
}

function serverOf(host: Host, dataDirectory: string): LocalServer {
  return {
    engine: "mariadb",
    name: dataDirectory,
    dataDirectory,
    mainProcess: null,
    starter: { kind: "nobody" },
    binDirectory: programsOf(host),
    logFile: null,
  };
}

function programsOf(host: Host): string | null {
  return PROGRAM_DIRECTORIES.find((place) => existsSync(on(host, join(place, "mariadbd")))) ?? null;
}

function directoryIn(options: Options): string {
  return (options.get("datadir") ?? USUAL_DATA_DIRECTORY).replace(/(?<=.)\/+$/, "");
}

/** The option file that a server was, or will be, told to read alone; null where it reads the usual ones. */
export function defaultsFileOf(host: Host, { mainProcess }: Pick<LocalServer, "mainProcess">): string | null {
  return defaultsFileIn(mainProcess === null ? unitText(host, UNIT) : commandLine(mainProcess));
}

function defaultsFileIn(text: string): string | null {
  return /--defaults-file=([^\s"']+)/.exec(text)?.[1] ?? null;
}

/** Every option of a server, by its name with dashes: those of its files, and those that it was started with. */
export async function optionsOf(host: Host, server: LocalServer): Promise<Options> {
  const { mainProcess, binDirectory } = server;
  const inFiles =
    binDirectory === null
      ? new Map<string, string>()
      : await optionsInFiles(host, binDirectory, defaultsFileOf(host, server));
  return mainProcess === null ? inFiles : new Map([...inFiles, ...parseDefaults(commandLine(mainProcess))]);
}

async function optionsInFiles(host: Host, binDirectory: string, defaultsFile: string | null): Promise<Options> {
  const only = defaultsFile === null ? [] : [`--defaults-file=${defaultsFile}`];
  const { stdout } = await host.run(join(binDirectory, "mariadbd"), [...only, "--print-defaults"]);
  return parseDefaults(stdout);
}

function commandLine(pid: number): string {
  return readFileSync(`/proc/${pid}/cmdline`, "utf8").replaceAll("\0", " ");
}

const OPTION_FILES = ["/etc/mysql/my.cnf", "/etc/my.cnf"];

/** The last directory of option files that the server reads; null if it reads none. */
export function optionDirectory(host: Host, configFile: string | null): string | null {
  const files = configFile === null ? OPTION_FILES : [configFile];
  for (const file of files.filter((each) => existsSync(on(host, each)))) {
    const found = [...readFileSync(on(host, file), "utf8").matchAll(/^\s*!includedir\s+(\S+)/gm)].at(-1)?.[1];
    if (found !== undefined) return found === "." ? dirname(file) : found.replace(/(?<=.)\/+$/, "");
  }
  return null;
}
