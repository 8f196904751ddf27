/** Builds an engine's options from the `[server]` section of the configuration. */
import { existsSync } from "node:fs";
import { join } from "node:path";
import type { Logger } from "pino";
import { ConfigError, type ServerConfig } from "../config/config.ts";
import type { BinlogOptions } from "./binlog/options.ts";
import { lookUpAccount, type RunAs } from "../os/account.ts";
import { CLONE_COMMAND } from "./postgres/rebuild/clone-command.ts";
import type { PostgresOptions, RebuildOptions } from "./postgres/options.ts";
import { CannotSeeProcesses, serverProcesses } from "../os/processes.ts";
import { socketDirectories } from "./postgres/server/socket-directories.ts";
import { KnownKeys } from "./known-keys.ts";

/** Throws like `buildPostgresOptions`. */
export function buildBinlogOptions(server: ServerConfig, host: string, log: Logger): BinlogOptions {
  const provision = { command: server.clone_command ?? "", keepDirectory: server.keep_directory };
  const common = buildCommonOptions(server, host, log);
  const isJournal = server.log_file === undefined && common.runAs !== null && existsSync("/run/systemd/journal/stdout");
  return {
    ...common,
    socketName: server.socket_name,
    isJournal,
    provision,
    rebuild: server.rebuild === "clone" ? provision : null,
  };
}

/** Throws a ConfigError if the server's account does not exist, or the agent cannot see the server's processes. */
export function buildPostgresOptions(server: ServerConfig, host: string, log: Logger): PostgresOptions {
  return {
    ...buildCommonOptions(server, host, log),
    socketDirectories: listSocketDirectories(server),
    database: server.database,
    keepDirectory: server.keep_directory,
    spoolDirectory: join(server.keep_directory, "unarchived"),
    isArchiveListed: server.backup_tool === "pgbackrest",
    memberSlots: server.member_slots === "on",
    foreignSlots: server.foreign_slots,
    rebuild: buildRebuildOptions(server),
    cloneCommand: server.clone_command ?? CLONE_COMMAND,
  };
}

function buildCommonOptions(server: ServerConfig, host: string, log: Logger): Omit<BinlogOptions, "rebuild"> {
  assertCanSeeProcesses(server.data_directory);
  return {
    ...getServerPaths(server),
    stateDirectory: server.state_directory,
    keys: server.state_directory === undefined ? undefined : KnownKeys.of(server.state_directory),
    listenHost: server.host,
    port: server.port,
    user: server.user,
    replicationUser: server.replication_user ?? server.user,
    passwordFile: server.password_file ?? null,
    applicationName: host,
    streamTag: server.stream_tag,
    runAs: server.run_as === undefined ? assertNotRoot() : resolveRunAs(server.run_as),
    probeTimeoutMs: server.probe_timeout_ms,
    configAllow: server.config_allow?.toLowerCase().match(/[^\s,]+/g) ?? [],
    logFile: getServerLogFile(server),
    log,
  };
}

/**
 * Returns the directories of the server's Unix sockets. The check of the lease firewall must use the same list. If the
 * firewall is required, only the agent's own directory is used, because the firewall does not filter Unix sockets.
 */
export function listSocketDirectories(server: ServerConfig): string[] {
  return server.kernel_door === "require" || server.engine !== "postgres"
    ? [server.socket_directory]
    : socketDirectories(getServerPaths(server));
}

export function getServerPaths(server: ServerConfig) {
  return {
    dataDirectory: server.data_directory,
    binDirectory: server.bin_directory,
    socketDirectory: server.socket_directory,
    configFile: server.config_file ?? null,
  };
}

function buildRebuildOptions(server: ServerConfig): RebuildOptions | null {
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
function assertCanSeeProcesses(dataDirectory: string): void {
  try {
    serverProcesses(dataDirectory);
  } catch (error) {
    if (!(error instanceof CannotSeeProcesses)) throw error;
    throw new ConfigError([`server.data_directory = "${dataDirectory}": ${error.message}`]);
  }
}

/** Database servers refuse to run as root, so an agent that runs as root must know the server's account. */
function assertNotRoot(): null {
  if (process.getuid?.() === 0) {
    throw new ConfigError([
      `server.run_as is missing: the agent runs as root and the server must not: name its account`,
    ]);
  }
  return null;
}

function resolveRunAs(name: string): RunAs | null {
  try {
    const account = lookUpAccount(name);
    return process.getuid?.() === account.uid ? null : account;
  } catch {
    throw new ConfigError([`server.run_as = "${name}": no such account: name the one that owns the data directory`]);
  }
}

export function getServerLogFile(server: ServerConfig): string {
  return server.log_file ?? join(server.state_directory ?? server.data_directory, `${server.engine}.log`);
}
