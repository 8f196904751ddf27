/** Reads a replica's status under MariaDB's column names, and locates its relay log. */
import { parse, resolve } from "node:path";
import { quoted, type Row, textOf } from "../connection/connection.ts";
import { ask, type Control } from "../control.ts";

/**
 * Returns the row of `SHOW REPLICA STATUS` with MariaDB's column names, or undefined if the server has no connection
 * that the agent manages.
 */
export async function replicaStatus(query: (sql: string) => Promise<Row[]>): Promise<Row | undefined> {
  return steeredAmong((await query("SHOW REPLICA STATUS")).map(withMariadbColumns));
}

/** Renames MySQL's `Source` and `Replica` columns to MariaDB's `Master` and `Slave`. */
export function withMariadbColumns(row: Row): Row {
  const named = Object.entries(row).map(([name, value]) => [
    name.replace(/^Replica_/, "Slave_").replace(/(^|_)Source(?=_|$)/, "$1Master"),
    value,
  ]);
  return Object.fromEntries(named) as Row;
}

/** MySQL encodes any other channel name in the names of the channel's files. */
const PLAIN_CHANNEL = /^[a-z0-9_]+$/;

/**
 * Picks the connection that the agent manages: the one without a name, or else MySQL's only channel. It must be the
 * only one, because statements without FOR CHANNEL apply to all channels.
 */
export function steeredAmong(rows: readonly Row[]): Row | undefined {
  const isOnlyChannel = (row: Row) => rows.length === 1 && PLAIN_CHANNEL.test(channelOf(row));
  return rows.find((row) => isOnlyChannel(row) || textOf(row["Channel_Name"] ?? row["Connection_name"]) === "");
}

/** Empty on MariaDB, and for MySQL's default channel. */
export function channelOf(status: Row | undefined): string {
  return textOf(status?.["Channel_Name"]);
}

/** Returns the FOR CHANNEL clause that ends a `CHANGE REPLICATION SOURCE` statement. */
export function forChannel(status: Row | undefined): string {
  return `FOR CHANNEL ${quoted(channelOf(status))}`;
}

/** Returns the base name of the relay log files, without their numbers; empty if there is no relay log. */
export function relayLogOf(replica: Row | undefined): string {
  return parse(textOf(replica?.["Relay_Log_File"])).name;
}

/**
 * Returns the path of the relay log's index file, or null if there is none. `configured` is the server's
 * `relay_log_index`, which can be empty.
 */
export function relayIndexOf(named: unknown, replica: Row | undefined, dataDirectory: string): string | null {
  const name = relayLogOf(replica);
  const channel = channelOf(replica);
  // MySQL puts a channel's name before the extension.
  const own = channel === "" ? textOf(named) : textOf(named).replace(/(\.[^./]*)?$/, `-${channel}$1`);
  const index = own || (name === "" ? "" : `${name}.index`);
  return index === "" ? null : resolve(dataDirectory, index);
}

/** `replica` is the row of `SHOW REPLICA STATUS`. */
export async function findRelayIndex(control: Control, replica: Row | undefined): Promise<string | null> {
  const [row] = await ask(control, "SELECT @@global.relay_log_index AS named");
  return relayIndexOf(row?.["named"], replica, control.options.dataDirectory);
}
