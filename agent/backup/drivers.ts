/** Each engine's backups. */
import type { Logger } from "pino";
import type { ServerConfig } from "../config/config.ts";
import type { BackupDriver } from "./driver.ts";
import { postgresBackups } from "./postgres/driver.ts";
import { binlogOptionsOf, optionsOf } from "../engine/options.ts";

export async function makeBackupDriver(server: ServerConfig, host: string, log: Logger): Promise<BackupDriver> {
  const { engine, backup_stanza: stanza = "", backup_config_file: configFile } = server;
  if (engine === "mariadb")
    return (await import("./binlog-drivers.ts")).mariadbBackups(binlogOptionsOf(server, host, log));
  if (engine === "mysql") return (await import("./binlog-drivers.ts")).mysqlBackups(binlogOptionsOf(server, host, log));
  return postgresBackups(optionsOf(server, host, log), {
    stanza,
    configFile,
    fullEveryMs: server.backup_full_every_ms,
  });
}
