/** The arguments with which the agent starts `mariadbd`. */
import { join, parse } from "node:path";
import { readIfExists } from "#shared/io/read-file.ts";
import { writeDurably } from "../../os/files.ts";
import type { Deadline } from "../../os/deadline.ts";
import { SESSION_SQL } from "../binlog/connection/connection.ts";
import type { BinlogOptions } from "../binlog/options.ts";
import { readDefaults } from "../binlog/server/defaults.ts";
import { readMetadata } from "../binlog/server/metadata.ts";
import { formatArguments, type Program } from "../binlog/server/start.ts";
import { startupOptions } from "../binlog/settings.ts";
import { buildRevocation } from "./exemptions.ts";
import { reopenLog } from "./reopen-log.ts";

/**
 * The settings that every start needs, whether by the agent or by hand. The last value of an option wins, so an option
 * file with these lines must be read after all others. Spec: OPEN-4
 */
export const REQUIRED_SETTINGS: Readonly<Record<string, string>> = {
  "read-only": "1",
  "skip-slave-start": "1",
  ...startupOptions("mariadb"),
  // A promotion starts the scheduler again: see `events.ts`.
  "event-scheduler": "OFF",
  // In the replica role, crash recovery would truncate transactions at the end of the binary log that the storage
  // engine had only prepared. Clients may have seen them acknowledged.
  "loose-init-rpl-role": "MASTER",
  "loose-rpl-semi-sync-slave-enabled": "0",
};

/**
 * With this on, a replica's applier would wait for acknowledgements from replicas of its own. A promotion turns it on:
 * see `sync.ts`.
 */
const DISABLE_SEMI_SYNC_MASTER = "--loose-rpl-semi-sync-master-enabled=0";

export const MARIADBD: Program = {
  name: "mariadbd",
  args: [...formatArguments(REQUIRED_SETTINGS), DISABLE_SEMI_SYNC_MASTER],
  moreArgs: async (options, deadline) => [
    ...(await relayLogArguments(options, deadline)),
    ...(await initFileArguments(options, deadline).catch(() => [])),
  ],
  repair: reopenLog,
};

/**
 * Has the server revoke the exemptions from `read_only` before it lets clients in. With an init file of the operator's,
 * or a full disk, the agent does that a moment later. Spec: OPEN-13
 */
async function initFileArguments(options: BinlogOptions, deadline: Deadline): Promise<string[]> {
  if ((await readDefaults(options, deadline)).has("init-file")) return [];
  const path = join(options.dataDirectory, "interrex-init.sql");
  const sql = `${SESSION_SQL};\n${buildRevocation(options.user)};\n`;
  if (readIfExists(path) !== sql) writeDurably(path, sql);
  return [`--init-file=${path}`];
}

// If no option names the relay log, MariaDB names it after the pid file. The agent uses a different pid file than some
// packages do, so after a start by the agent the server would not find its existing relay log.

/** The name of the relay log on a server that the agent started. */
const DEFAULT_RELAY_LOG = "mysqld-relay-bin";

/** Whether the option files name the relay log. */
export function namesRelayLog(defaults: ReadonlyMap<string, string>): boolean {
  return defaults.has("relay-log") || defaults.has("log-basename");
}

/** Returns the argument that makes the next start keep the current relay log, or nothing if it has the default name. */
export async function relayLogArguments(options: BinlogOptions, deadline: Deadline): Promise<string[]> {
  const { name } = parse(readMetadata(options.dataDirectory).relayIndex ?? DEFAULT_RELAY_LOG);
  if (name === DEFAULT_RELAY_LOG) return [];
  const defaults = await readDefaults(options, deadline);
  return namesRelayLog(defaults) || defaults.has("relay-log-index") ? [] : [`--relay-log=${name}`];
}
