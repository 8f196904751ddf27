/** Short-lived sessions on the local server, independent of the engine's connections. */
import { type ServerConnection, withConnection } from "./connection/connection.ts";
import type { Dialect } from "./dialect.ts";
import type { BinlogOptions } from "./options.ts";
import { findEmptiedTables, TABLES_TIMEOUT_MS, whyCopyIncomplete } from "./rebuild/tables.ts";
import { localTarget } from "./connection/targets.ts";

/** Runs `use` in a new session of the agent's account. */
export function withSession<T>(options: BinlogOptions, use: (connection: ServerConnection) => Promise<T>): Promise<T> {
  return withConnection(localTarget(options, true), use);
}

export function findCopyBlocker(options: BinlogOptions, engine: Dialect["engine"]): Promise<string | null> {
  return withSession(options, async (connection) =>
    whyCopyIncomplete(await findEmptiedTables((sql) => connection.query(sql, TABLES_TIMEOUT_MS), engine, true)),
  );
}
