/** The state of a replica in MariaDB's column names, and the location of its relay log. */
import { parse, resolve } from "node:path";
import { quoted, type Row, textOf } from "../connection/connection.ts";
import { ask, type Control } from "../control.ts";

/** How the server replicates, in the words of MariaDB. Undefined if it has no upstream that the agent steers. */
export async function replicaStatus(query: (sql: string) => Promise<Row[]>): Promise<Row | undefined> {
  return steeredAmong((await query("SHOW REPLICA STATUS")).map(withMariadbColumns));
}

/** MySQL has sources and replicas where MariaDB has masters and slaves. */
export function withMariadbColumns(row: Row): Row {
  const named = Object.entries(row).map(([name, value]) => [
    name.replace(/^Replica_/, "Slave_").replace(/(^|_)Source(?=_|$)/, "$1Master"),
    value,
  ]);
  return Object.fromEntries(named) as Row;
}

/** Other names are encoded in the names of a channel's files. */
const PLAIN_CHANNEL = /^[a-z0-9_]+$/;

/** The connection without a name, or else MySQL's only channel: statements that name no channel concern them all. */
export function steeredAmong(rows: readonly Row[]): Row | undefined {
  const isOnlyChannel = (row: Row) => rows.length === 1 && PLAIN_CHANNEL.test(channelOf(row));
  return rows.find((row) => isOnlyChannel(row) || textOf(row["Channel_Name"] ?? row["Connection_name"]) === "");
}

/** Empty on MariaDB, and for MySQL's default channel. */
export function channelOf(status: Row | undefined): string {
  return textOf(status?.["Channel_Name"]);
}

/** The end of a `CHANGE REPLICATION SOURCE`. */
export function forChannel(status: Row | undefined): string {
  return `FOR CHANNEL ${quoted(channelOf(status))}`;
}

/** What the files of the relay log are called, without their numbers; empty if there is none. */
export function relayLogOf(replica: Row | undefined): string {
  return parse(textOf(replica?.["Relay_Log_File"])).name;
}

/**
 * The file that lists those of the relay log; null if there is none. `named` is the server's `relay_log_index`, which can
 * be empty.
 */
export function relayIndexOf(named: unknown, replica: Row | undefined, dataDirectory: string): string | null {
  const name = relayLogOf(replica);
  const channel = channelOf(replica);
  // MySQL puts a channel's name before the extension.
  const own = channel === "" ? textOf(named) : textOf(named).replace(/(\.[^./]*)?$/, `-${channel}$1`);
  const index = own || (name === "" ? "" : `${name}.index`);
  return index === "" ? null : resolve(dataDirectory, index);
}

/** `replica`: the state of its replication. */
export async function findRelayIndex(control: Control, replica: Row | undefined): Promise<string | null> {
  const [row] = await ask(control, "SELECT @@global.relay_log_index AS named");
  return relayIndexOf(row?.["named"], replica, control.options.dataDirectory);
}
