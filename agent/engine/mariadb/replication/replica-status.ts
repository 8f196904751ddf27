import { quoted, type Row, textOf } from "../connection/connection.ts";

/** How the server replicates, in the words of MariaDB. Undefined if it has no upstream that the agent steers. */
export async function replicaStatus(ask: (sql: string) => Promise<Row[]>): Promise<Row | undefined> {
  return steeredAmong((await ask("SHOW REPLICA STATUS")).map(inMariadbWords));
}

/** MySQL has sources and replicas where MariaDB has masters and slaves. */
export function inMariadbWords(row: Row): Row {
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
