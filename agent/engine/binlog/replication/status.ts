/** Reads a replica's status under MariaDB's column names, and locates its relay log. */
import { parse, resolve } from "node:path";
import { quoteString, type Row, columnText } from "../connection/connection.ts";
import { runQuery, type Control } from "../control.ts";

/**
 * Returns the row of `SHOW REPLICA STATUS` with MariaDB's column names, or undefined if the server has no connection
 * that the agent manages.
 */
export async function replicaStatus(query: (sql: string) => Promise<Row[]>): Promise<Row | undefined> {
  return findManagedConnection((await query("SHOW REPLICA STATUS")).map(withMariadbColumns));
}

/** Renames MySQL's `Source` and `Replica` columns to MariaDB's `Master` and `Slave`. */
export function withMariadbColumns(row: Row): Row {
  const renamed = Object.entries(row).map(([name, value]) => [
    name.replace(/^Replica_/, "Slave_").replace(/(^|_)Source(?=_|$)/, "$1Master"),
    value,
  ]);
  return Object.fromEntries(renamed) as Row;
}

/** The channel names that appear unchanged in the names of the channel's files. MySQL encodes any other name. */
const PLAIN_CHANNEL = /^[a-z0-9_]+$/;

/**
 * Picks the connection that the agent manages: the one without a name, or else MySQL's only channel. It must be the
 * only one, because statements without FOR CHANNEL apply to all channels.
 */
export function findManagedConnection(rows: readonly Row[]): Row | undefined {
  const isOnlyChannel = (row: Row) => rows.length === 1 && PLAIN_CHANNEL.test(getChannelName(row));
  return rows.find((row) => isOnlyChannel(row) || columnText(row["Channel_Name"] ?? row["Connection_name"]) === "");
}

/** Empty on MariaDB, and for MySQL's default channel. */
export function getChannelName(status: Row | undefined): string {
  return columnText(status?.["Channel_Name"]);
}

/** Returns the FOR CHANNEL clause that ends a `CHANGE REPLICATION SOURCE` statement. */
export function forChannel(status: Row | undefined): string {
  return `FOR CHANNEL ${quoteString(getChannelName(status))}`;
}

/** Returns the base name of the relay log files, without their numbers; empty if there is no relay log. */
export function getRelayLogBasename(replica: Row | undefined): string {
  return parse(columnText(replica?.["Relay_Log_File"])).name;
}

/**
 * Returns the path of the relay log's index file, or null if there is none. `configured` is the server's
 * `relay_log_index`, which can be empty.
 */
export function resolveRelayIndex(configured: unknown, replica: Row | undefined, dataDirectory: string): string | null {
  const name = getRelayLogBasename(replica);
  const channel = getChannelName(replica);
  // MySQL puts a channel's name before the extension.
  const own = channel === "" ? columnText(configured) : columnText(configured).replace(/(\.[^./]*)?$/, `-${channel}$1`);
  const index = own || (name === "" ? "" : `${name}.index`);
  return index === "" ? null : resolve(dataDirectory, index);
}

/** `replica` is the row of `SHOW REPLICA STATUS`. */
export async function findRelayIndex(control: Control, replica: Row | undefined): Promise<string | null> {
  const [row] = await runQuery(control, "SELECT @@global.relay_log_index AS named");
  return resolveRelayIndex(row?.["named"], replica, control.options.dataDirectory);
}
