/** Finds the database servers of this host: those that a package defines, and those that run without one. */
import { readlinkSync } from "node:fs";
import { basename, dirname, resolve } from "node:path";
import type { EngineName } from "#shared/domain/position.ts";
import { isManagerUnit } from "../../os/managers.ts";
import { listPids, readParentPid, readSystemdUnit } from "../../os/processes.ts";
import { getDirectoryId, type Host } from "./host.ts";
import { MARIADB } from "./binlog/mariadb.ts";
import { MYSQL } from "./binlog/mysql.ts";
import { POSTGRES } from "./postgres/software.ts";
import type { LocalServer, Software, SetupOptions } from "./server.ts";
import { isOwnUnit } from "./unit-files.ts";
import { SetupError } from "../../os/file-changes.ts";

export const SOFTWARE_BY_ENGINE: Record<EngineName, Software> = { postgres: POSTGRES, mariadb: MARIADB, mysql: MYSQL };

export function getSoftware({ engine }: Pick<LocalServer, "engine">): Software {
  return SOFTWARE_BY_ENGINE[engine];
}

/** All servers of this host, each once. */
export async function findServers(host: Host): Promise<LocalServer[]> {
  const packaged = (
    await Promise.all(Object.values(SOFTWARE_BY_ENGINE).map((software) => software.packaged(host)))
  ).flat();
  const others = host.root === "" ? await Promise.all(runningServers().map((server) => withStarter(host, server))) : [];
  const known = new Set(packaged.map(({ dataDirectory }) => getDirectoryId(host, dataDirectory)));
  return [
    ...packaged.map((server) => withRunningProcess(host, server)),
    ...others.filter(({ dataDirectory }) => !known.has(getDirectoryId(host, dataDirectory))),
  ];
}

/**
 * Finds the server of a data directory: one of `servers`, or else one that belongs to no package, or an empty directory
 * for a new one. Returns null if there is none. `engine` is the engine that the operator has named.
 */
export function serverAt(
  host: Host,
  servers: LocalServer[],
  { directory, engine }: { directory: string; engine: EngineName | undefined },
): LocalServer | null {
  const wanted = getDirectoryId(host, directory);
  const known = servers.find(({ dataDirectory }) => getDirectoryId(host, dataDirectory) === wanted);
  return known ?? unknownServerAt(host, resolve(directory), engine);
}

function unknownServerAt(host: Host, dataDirectory: string, engine: EngineName | undefined): LocalServer | null {
  const candidates = engine === undefined ? Object.values(SOFTWARE_BY_ENGINE) : [SOFTWARE_BY_ENGINE[engine]];
  const found = candidates.flatMap((software) => software.at(host, dataDirectory) ?? []);
  // An empty directory matches every engine, so prefer the one that is installed.
  const [only = found[0] ?? null, ...more] = found.filter(({ binDirectory }) => binDirectory !== null);
  if (more.length === 0) return only && withRunningProcess(host, only);
  const choices = [only, ...more].map((each) => `--engine ${each?.engine}`).join(" or ");
  throw new SetupError([`${dataDirectory} is empty: name its engine with ${choices}`]);
}

/** Adds the process ID and program directory if the server is running. */
function withRunningProcess(host: Host, server: LocalServer): LocalServer {
  const mainProcess = host.root === "" ? getSoftware(server).mainProcess(server.dataDirectory) : null;
  return mainProcess === null ? server : { ...server, mainProcess, binDirectory: programDirectory(mainProcess) };
}

/**
 * Finds servers by their processes. A main process has the data directory as its working directory, and its parent is
 * not a server process.
 */
function runningServers(): LocalServer[] {
  const pids = listPids();
  return pids.flatMap((pid) => {
    try {
      const engine = detectEngine(pid);
      if (engine === null || detectEngine(readParentPid(pid) ?? 0) !== null) return [];
      const dataDirectory = readlinkSync(`/proc/${pid}/cwd`);
      if (SOFTWARE_BY_ENGINE[engine].mainProcess(dataDirectory) !== pid) return [];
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
 * Adds the systemd unit that starts a running server. A unit whose main process is another program, such as
 * supervisord, is ignored: it starts other services too, and must not be masked.
 */
async function withStarter(host: Host, server: LocalServer): Promise<LocalServer> {
  const { mainProcess } = server;
  const unit = mainProcess === null ? null : readSystemdUnit(mainProcess);
  if (unit === null || isOwnUnit(unit) || isManagerUnit(unit)) return server;
  const { stdout } = await host.run("systemctl", ["show", "--property=MainPID", "--value", unit]);
  const isForeignUnit = ![0, mainProcess].includes(Number(stdout));
  return isForeignUnit ? server : { ...server, starter: { kind: "unit", unit } };
}

const PROGRAMS: [EngineName, RegExp][] = [
  ["postgres", /^postgres\b/],
  ["mariadb", /^mariadbd\b/],
  ["mysql", /^mysqld\b/],
];

/** Returns the engine whose server program a process runs, or null for any other program. */
function detectEngine(pid: number): EngineName | null {
  try {
    const program = basename(readlinkSync(`/proc/${pid}/exe`));
    return PROGRAMS.find(([, name]) => name.test(program))?.[0] ?? null;
  } catch {
    return null;
  }
}

/** A package upgrade replaces the running program's file, but the directory stays valid. */
function programDirectory(pid: number): string {
  return dirname(readlinkSync(`/proc/${pid}/exe`));
}

/**
 * Chooses, in this order: the server that the operator named, the one that the agent is configured for, the only
 * running one, or the only one. Returns null for a host that gets only a connector.
 */
export function chooseServer(
  host: Host,
  servers: LocalServer[],
  options: Pick<SetupOptions, "cluster" | "dataDirectory" | "isWithoutServer" | "connectorPort" | "engine">,
  configured: string | null,
): LocalServer | null {
  const { cluster, dataDirectory = configured } = options;
  if (options.isWithoutServer === true) return null;
  if (cluster !== undefined) {
    const name = cluster.replace(/^([\d.]+)-/, "$1/");
    return servers.find((server) => server.name === name) ?? refuse(servers, `--cluster ${cluster}`);
  }
  if (dataDirectory !== null) {
    const at = { directory: dataDirectory, engine: options.engine };
    return serverAt(host, servers, at) ?? refuse(servers, dataDirectory);
  }
  // Running servers are preferred, because a server that an upgrade left behind is usually down.
  const running = servers.filter(({ mainProcess }) => mainProcess !== null);
  const [only, ...more] = running.length > 0 ? running : servers;
  if (only && more.length === 0) return only;
  if (only) {
    throw new SetupError(["there are several database servers on this host: say which", ...servers.map(formatChoice)]);
  }
  if (options.connectorPort !== undefined) return null;
  throw new SetupError([
    "no database server was found on this host: name it with --data-directory, or give --connector-port for a host with applications only",
  ]);
}

function refuse(servers: LocalServer[], given: string): never {
  throw new SetupError([`${given}: there is no such database server on this host`, ...servers.map(formatChoice)]);
}

function formatChoice({ name, dataDirectory, mainProcess }: LocalServer): string {
  const option = name === dataDirectory ? `--data-directory ${name}` : `--cluster ${name}`;
  return `  ${option}  (${mainProcess === null ? "down" : "running"}, ${dataDirectory})`;
}
