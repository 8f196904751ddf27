/** Finds the database servers of this host: those that a package knows, and those that run without one. */
import { readdirSync, readlinkSync } from "node:fs";
import { basename, dirname, resolve } from "node:path";
import type { EngineName } from "#shared/domain/position.ts";
import { isManagersUnit } from "../../os/managers.ts";
import { parentOf, unitOf } from "../../os/processes.ts";
import { identityOf, type Host } from "./host.ts";
import { MARIADB } from "./binlog/mariadb.ts";
import { MYSQL } from "./binlog/mysql.ts";
import { POSTGRES } from "./postgres/software.ts";
import type { LocalServer, Software, SetupOptions } from "./server.ts";
import { isOwnUnit } from "./unit-files.ts";
import { SetupError } from "../../os/file-changes.ts";

export const ALL: Record<EngineName, Software> = { postgres: POSTGRES, mariadb: MARIADB, mysql: MYSQL };

export function softwareOf({ engine }: Pick<LocalServer, "engine">): Software {
  return ALL[engine];
}

/** All servers of this host, each once. */
export async function findServers(host: Host): Promise<LocalServer[]> {
  const packaged = (await Promise.all(Object.values(ALL).map((software) => software.packaged(host)))).flat();
  const others = host.root === "" ? await Promise.all(runningServers().map((server) => withStarter(host, server))) : [];
  const known = new Set(packaged.map(({ dataDirectory }) => identityOf(host, dataDirectory)));
  return [
    ...packaged.map((server) => runningNow(host, server)),
    ...others.filter(({ dataDirectory }) => !known.has(identityOf(host, dataDirectory))),
  ];
}

/**
 * The server of a data directory: one of `servers`, else one that belongs to no package, or an empty place for one.
 * Null if there is none. `engine`: what a person has said of it.
 */
export function serverAt(
  host: Host,
  servers: LocalServer[],
  { directory, engine }: { directory: string; engine: EngineName | undefined },
): LocalServer | null {
  const wanted = identityOf(host, directory);
  const known = servers.find(({ dataDirectory }) => identityOf(host, dataDirectory) === wanted);
  return known ?? unknownServerAt(host, resolve(directory), engine);
}

function unknownServerAt(host: Host, dataDirectory: string, engine: EngineName | undefined): LocalServer | null {
  const asked = engine === undefined ? Object.values(ALL) : [ALL[engine]];
  const found = asked.flatMap((software) => software.at(host, dataDirectory) ?? []);
  // An empty directory is a place for whatever is installed.
  const [only = found[0] ?? null, ...more] = found.filter(({ binDirectory }) => binDirectory !== null);
  if (more.length === 0) return only && runningNow(host, only);
  const choices = [only, ...more].map((each) => `--engine ${each?.engine}`).join(" or ");
  throw new SetupError([`${dataDirectory} is empty: name its engine with ${choices}`]);
}

/** Adds what only the running server shows. */
function runningNow(host: Host, server: LocalServer): LocalServer {
  const mainProcess = host.root === "" ? softwareOf(server).mainProcess(server.dataDirectory) : null;
  return mainProcess === null ? server : { ...server, mainProcess, binDirectory: programDirectory(mainProcess) };
}

/** Finds servers by their processes: the main one works in its data directory, and its parent is no server process. */
function runningServers(): LocalServer[] {
  const pids = readdirSync("/proc").map(Number).filter(Number.isInteger);
  return pids.flatMap((pid) => {
    try {
      const engine = engineOf(pid);
      if (engine === null || engineOf(parentOf(pid) ?? 0) !== null) return [];
      const dataDirectory = readlinkSync(`/proc/${pid}/cwd`);
      if (ALL[engine].mainProcess(dataDirectory) !== pid) return [];
      const binDirectory = programDirectory(pid);
      const starter = { kind: "nobody" } as const;
      return [{ engine, name: dataDirectory, dataDirectory, mainProcess: pid, starter, binDirectory, logFile: null }];
    } catch {
      // The process ended meanwhile, or this account may not examine it.
      return [];
    }
  });
}

/**
 * Adds the service that starts a running server. One whose main process is another program, such as supervisord, starts
 * others too, and must not be masked.
 */
async function withStarter(host: Host, server: LocalServer): Promise<LocalServer> {
  const { mainProcess } = server;
  const unit = mainProcess === null ? null : unitOf(mainProcess);
  if (unit === null || isOwnUnit(unit) || isManagersUnit(unit)) return server;
  const { stdout } = await host.run("systemctl", ["show", "--property=MainPID", "--value", unit]);
  const isOthers = ![0, mainProcess].includes(Number(stdout));
  return isOthers ? server : { ...server, starter: { kind: "unit", unit } };
}

const PROGRAMS: [EngineName, RegExp][] = [
  ["postgres", /^postgres\b/],
  ["mariadb", /^mariadbd\b/],
  ["mysql", /^mysqld\b/],
];

/** Which server's program a process runs; null for any other program. */
function engineOf(pid: number): EngineName | null {
  try {
    const program = basename(readlinkSync(`/proc/${pid}/exe`));
    return PROGRAMS.find(([, name]) => name.test(program))?.[0] ?? null;
  } catch {
    return null;
  }
}

/** An upgrade of the package replaces the running program's file, but in the same directory. */
function programDirectory(pid: number): string {
  return dirname(readlinkSync(`/proc/${pid}/exe`));
}

/**
 * The server that was named, else the one that this host's agent already has, else the only one that runs, or the only
 * one. Null for a host that gets only a connector.
 */
export function chooseServer(
  host: Host,
  servers: LocalServer[],
  words: Pick<SetupOptions, "cluster" | "dataDirectory" | "isWithoutServer" | "connectorPort" | "engine">,
  configured: string | null,
): LocalServer | null {
  const { cluster, dataDirectory = configured } = words;
  if (words.isWithoutServer === true) return null;
  if (cluster !== undefined) {
    const name = cluster.replace(/^([\d.]+)-/, "$1/");
    return servers.find((server) => server.name === name) ?? refuse(servers, `--cluster ${cluster}`);
  }
  if (dataDirectory !== null) {
    const at = { directory: dataDirectory, engine: words.engine };
    return serverAt(host, servers, at) ?? refuse(servers, dataDirectory);
  }
  // A server that an upgrade left behind is usually down.
  const running = servers.filter(({ mainProcess }) => mainProcess !== null);
  const [only, ...more] = running.length > 0 ? running : servers;
  if (only && more.length === 0) return only;
  if (only) {
    throw new SetupError(["there are several database servers on this host: say which", ...servers.map(choice)]);
  }
  if (words.connectorPort !== undefined) return null;
  throw new SetupError([
    "no database server was found on this host: name it with --data-directory, or give --connector-port for a host with applications only",
  ]);
}

function refuse(servers: LocalServer[], typed: string): never {
  throw new SetupError([`${typed}: there is no such database server on this host`, ...servers.map(choice)]);
}

function choice({ name, dataDirectory, mainProcess }: LocalServer): string {
  const option = name === dataDirectory ? `--data-directory ${name}` : `--cluster ${name}`;
  return `  ${option}  (${mainProcess === null ? "down" : "running"}, ${dataDirectory})`;
}
