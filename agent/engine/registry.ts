/**
 * Creates the engine that a configuration describes. The other differences between engines are in
 * `shared/domain/engines.ts`.
 */
import type { Logger } from "pino";
import type { ServerConfig } from "../config/config.ts";
import type { ConfigurationSource } from "./configuration.ts";
import type { CopySource, Engine } from "./engine.ts";
import { createPostgresConfigurationSource } from "./postgres/configuration-source.ts";
import { postgresEngine } from "./postgres/driver.ts";
import { postgresWatcher } from "./postgres/watcher.ts";
import { restoreAfterRewind } from "./postgres/rebuild/unfinished-rewind.ts";
import { listRemovableParts } from "./postgres/rebuild/parts.ts";
import type { RebuildSettings } from "./run-task.ts";
import { Retention } from "./retention.ts";
import type { EngineName } from "#shared/domain/position.ts";
import { postgresLogin } from "./postgres/replication/login-password.ts";
import type { ReplicationLogin } from "./replication-login.ts";
import { buildBinlogOptions, buildPostgresOptions } from "./options.ts";

type Factory = (server: ServerConfig, host: string, log: Logger) => Promise<Engine>;

const binlogEngines = () => import("./binlog-engines.ts");

const FACTORIES: Readonly<Record<EngineName, Factory>> = {
  postgres: async (...config) => postgresEngine(buildPostgresOptions(...config)),
  mariadb: async (...config) => (await binlogEngines()).mariadbEngine(buildBinlogOptions(...config)),
  mysql: async (...config) => (await binlogEngines()).mysqlEngine(buildBinlogOptions(...config)),
};

const WATCHERS: Readonly<Record<EngineName, Factory>> = {
  postgres: async (...config) => postgresWatcher(buildPostgresOptions(...config)),
  mariadb: async (...config) => (await binlogEngines()).mariadbWatcher(buildBinlogOptions(...config)),
  mysql: async (...config) => (await binlogEngines()).mysqlWatcher(buildBinlogOptions(...config)),
};

/** `host` is the name under which this member appears on its upstream. */
export const makeEngine: Factory = (server, host, log) =>
  (server.watch_only ? WATCHERS : FACTORIES)[server.engine](server, host, log);

/**
 * Creates what makes copies of this host's server for other members. Returns null for PostgreSQL, whose servers send
 * and describe copies themselves.
 */
export async function makeCopySource(server: ServerConfig, host: string, log: Logger): Promise<CopySource | null> {
  if (server.engine === "postgres") return null;
  const { mariadbCopySource, mysqlCopySource } = await binlogEngines();
  return (server.engine === "mariadb" ? mariadbCopySource : mysqlCopySource)(buildBinlogOptions(server, host, log));
}

export async function makeConfigurationSource(
  server: ServerConfig,
  host: string,
  log: Logger,
): Promise<ConfigurationSource> {
  const { engine } = server;
  if (engine === "postgres") return createPostgresConfigurationSource(buildPostgresOptions(server, host, log));
  const { binlogConfiguration, readPersisted } = await binlogEngines();
  return binlogConfiguration(buildBinlogOptions(server, host, log), {
    engine,
    ...(engine === "mysql" && { persisted: readPersisted }),
  });
}

export async function makeReplicationLogin(
  server: ServerConfig,
  engine: Engine,
  { host, log }: { host: string; log: Logger },
): Promise<ReplicationLogin> {
  if (server.engine === "postgres") return postgresLogin(buildPostgresOptions(server, host, log));
  return (await binlogEngines()).binlogLogin(buildBinlogOptions(server, host, log), engine, server.engine === "mysql");
}

/**
 * Puts this host's PostgreSQL configuration back after an interrupted pg_rewind. Call this when the agent starts,
 * before it reads the server's configuration. A failure is only logged, because the next rebuild tries again.
 */
export async function restoreOwnConfiguration(server: ServerConfig, log: Logger): Promise<void> {
  if (server.engine !== "postgres") return;
  await restoreAfterRewind(server.keep_directory, server.data_directory).catch((error: unknown) =>
    log.warn({ error: String(error) }, "the configuration from before an interrupted pg_rewind was not restored"),
  );
}

export function makeRebuildSettings(server: ServerConfig, log: Logger): RebuildSettings {
  const {
    rebuild: method,
    data_directory: dataDirectory,
    keep_directory: keepDirectory,
    keep_rebuilds: count,
  } = server;
  const listExternalParts = (old: string) =>
    server.engine === "postgres" ? listRemovableParts(old, dataDirectory) : [];
  return { method, retention: new Retention({ dataDirectory, keepDirectory, count, listExternalParts, log }) };
}
