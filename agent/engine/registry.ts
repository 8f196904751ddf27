/** Makes the engine that a configuration describes. What else differs by engine is in `shared/domain/engines.ts`. */
import { existsSync } from "node:fs";
import { join } from "node:path";
import type { Logger } from "pino";
import { ConfigError, type ServerConfig } from "../config/config.ts";
import type { BackupDriver } from "../backup/driver.ts";
import type { ConfigurationSource } from "./configuration.ts";
import type { CopySource, Engine } from "./engine.ts";
import type { BinlogOptions } from "./binlog/options.ts";
import { accountNamed, type RunAs } from "../os/account.ts";
import { CLONE_COMMAND } from "./postgres/rebuild/clone-command.ts";
import type { PostgresOptions, RebuildOptions } from "./postgres/options.ts";
import { CannotSeeProcesses, serverProcesses } from "../os/processes.ts";
import { postgresBackups } from "../backup/postgres/driver.ts";
import { postgresConfiguration } from "./postgres/configuration-source.ts";
import { postgresEngine } from "./postgres/driver.ts";
import { postgresWatcher } from "./postgres/watcher.ts";
import { socketDirectories } from "./postgres/server/socket-directories.ts";
import { partsOfOld } from "./postgres/rebuild/parts.ts";
import type { Rebuilds } from "./carry-out.ts";
import { Retention } from "./retention.ts";
import type { EngineName } from "#shared/domain/position.ts";
import { postgresLogin } from "./postgres/replication/login-password.ts";
import type { ReplicationLogin } from "./replication-login.ts";

type Factory = (server: ServerConfig, host: string, log: Logger) => Promise<Engine>;

const binlogEngines = () => import("./binlog-engines.ts");

const FACTORIES: Readonly<Record<EngineName, Factory>> = {
  postgres: async (...config) => postgresEngine(optionsOf(...config)),
  mariadb: async (...config) => (await binlogEngines()).mariadbEngine(binlogOptionsOf(...config)),
  mysql: async (...config) => (await binlogEngines()).mysqlEngine(binlogOptionsOf(...config)),
};

const WATCHERS: Readonly<Record<EngineName, Factory>> = {
  postgres: async (...config) => postgresWatcher(optionsOf(...config)),
  mariadb: async (...config) => (await binlogEngines()).mariadbWatcher(binlogOptionsOf(...config)),
  mysql: async (...config) => (await binlogEngines()).mysqlWatcher(binlogOptionsOf(...config)),
};

/** `host`: the name of this member on its upstream. */
export const makeEngine: Factory = (server, host, log) =>
  (server.watch_only ? WATCHERS : FACTORIES)[server.engine](server, host, log);

/** Null for PostgreSQL, whose servers send copies and describe them by themselves. */
export async function makeCopySource(server: ServerConfig, host: string, log: Logger): Promise<CopySource | null> {
  if (server.engine === "postgres") return null;
  const { mariadbCopySource, mysqlCopySource } = await binlogEngines();
  return (server.engine === "mariadb" ? mariadbCopySource : mysqlCopySource)(binlogOptionsOf(server, host, log));
}

export async function makeConfigurationSource(
  server: ServerConfig,
  host: string,
  log: Logger,
): Promise<ConfigurationSource> {
  const { engine } = server;
  if (engine === "postgres") return postgresConfiguration(optionsOf(server, host, log));
  const { binlogConfiguration, persistedIn } = await binlogEngines();
  return binlogConfiguration(binlogOptionsOf(server, host, log), {
    engine,
    ...(engine === "mysql" && { persisted: persistedIn }),
  });
}

export async function makeBackupDriver(server: ServerConfig, host: string, log: Logger): Promise<BackupDriver> {
  const { engine, backup_stanza: stanza = "", backup_config_file: configFile } = server;
  if (engine === "mariadb") return (await binlogEngines()).mariadbBackups(binlogOptionsOf(server, host, log));
  if (engine === "mysql") return (await binlogEngines()).mysqlBackups(binlogOptionsOf(server, host, log));
  return postgresBackups(optionsOf(server, host, log), {
    stanza,
    configFile,
    fullEveryMs: server.backup_full_every_ms,
  });
}

export async function makeReplicationLogin(
  server: ServerConfig,
  engine: Engine,
  { host, log }: { host: string; log: Logger },
): Promise<ReplicationLogin> {
  if (server.engine === "postgres") return postgresLogin(optionsOf(server, host, log));
  return (await binlogEngines()).binlogLogin(binlogOptionsOf(server, host, log), engine, server.engine === "mysql");
}

export function rebuildsOf(server: ServerConfig, log: Logger): Rebuilds {
  const {
    rebuild: method,
    data_directory: dataDirectory,
    keep_directory: keepDirectory,
    keep_rebuilds: count,
  } = server;
  const partsOf = (old: string) => (server.engine === "postgres" ? partsOfOld(old, dataDirectory) : []);
  return { method, retention: new Retention({ dataDirectory, keepDirectory, count, partsOf, log }) };
}

/** Throws as `optionsOf` does. */
export function binlogOptionsOf(server: ServerConfig, host: string, log: Logger): BinlogOptions {
  const provision = { command: server.clone_command ?? "", keepDirectory: server.keep_directory };
  const common = commonOptionsOf(server, host, log);
  const isJournal = server.log_file === undefined && common.runAs !== null && existsSync("/run/systemd/journal/stdout");
  return {
    ...common,
    socketName: server.socket_name,
    isJournal,
    provision,
    rebuild: server.rebuild === "clone" ? provision : null,
  };
}

/** Throws a ConfigError where the host has no such account, or hides its processes. */
export function optionsOf(server: ServerConfig, host: string, log: Logger): PostgresOptions {
  return {
    ...commonOptionsOf(server, host, log),
    socketDirectories: socketDirectoriesOf(server),
    database: server.database,
    spoolDirectory: join(server.keep_directory, "unarchived"),
    isArchiveListed: server.backup_tool === "pgbackrest",
    memberSlots: server.member_slots === "on",
    foreignSlots: server.foreign_slots,
    rebuild: rebuildOf(server),
    cloneCommand: server.clone_command ?? CLONE_COMMAND,
  };
}

function commonOptionsOf(server: ServerConfig, host: string, log: Logger): Omit<BinlogOptions, "rebuild"> {
  mustSeeProcesses(server.data_directory);
  return {
    ...placeOf(server),
    stateDirectory: server.state_directory,
    listenHost: server.host,
    port: server.port,
    user: server.user,
    replicationUser: server.replication_user ?? server.user,
    passwordFile: server.password_file ?? null,
    applicationName: host,
    streamTag: server.stream_tag,
    runAs: server.run_as === undefined ? accountOfRoot() : accountOf(server.run_as),
    probeTimeoutMs: server.probe_timeout_ms,
    configAllow: server.config_allow?.toLowerCase().match(/[^\s,]+/g) ?? [],
    logFile: server.log_file ?? join(server.state_directory ?? server.data_directory, `${server.engine}.log`),
    log,
  };
}

/**
 * The directories in which a server listens for its own host. The check of its lease firewall must use the same ones.
 * If the firewall is required, only the agent's own is left, because the firewall does not filter Unix sockets.
 */
export function socketDirectoriesOf(server: ServerConfig): string[] {
  return server.kernel_door === "require" || server.engine !== "postgres"
    ? [server.socket_directory]
    : socketDirectories(placeOf(server));
}

export function placeOf(server: ServerConfig) {
  return {
    dataDirectory: server.data_directory,
    binDirectory: server.bin_directory,
    socketDirectory: server.socket_directory,
    configFile: server.config_file ?? null,
  };
}

function rebuildOf(server: ServerConfig): RebuildOptions | null {
  const { rebuild: kind, clone_command: command = CLONE_COMMAND, keep_directory: keepDirectory } = server;
  switch (kind) {
    case "refuse":
      return null;
    case "rewind":
      return { kind, keepDirectory };
    case "clone":
      return { kind, keepDirectory, command };
  }
}

/** An agent that cannot see its server's processes could never prove that they have ended. */
function mustSeeProcesses(dataDirectory: string): void {
  try {
    serverProcesses(dataDirectory);
  } catch (error) {
    if (!(error instanceof CannotSeeProcesses)) throw error;
    throw new ConfigError([`server.data_directory = "${dataDirectory}": ${error.message}`]);
  }
}

/** Database servers refuse to run as root, so an agent that runs as root must know the server's account. */
function accountOfRoot(): null {
  if (process.getuid?.() === 0) {
    throw new ConfigError([
      `server.run_as is missing: the agent runs as root and the server must not: name its account`,
    ]);
  }
  return null;
}

function accountOf(name: string): RunAs | null {
  try {
    const account = accountNamed(name);
    return process.getuid?.() === account.uid ? null : account;
  } catch {
    throw new ConfigError([`server.run_as = "${name}": no such account: name the one that owns the data directory`]);
  }
}
