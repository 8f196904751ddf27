/**
 * Detects whether a MariaDB replica's newest transaction was written locally. The server id alone does not show that,
 * because a session can set any id, as `mariadb-binlog | mariadb` does.
 */
import { type Row, textOf } from "../binlog/connection/connection.ts";
import { ask, type Control } from "../binlog/control.ts";
import { replicaStatus } from "../binlog/replication/status.ts";
import { followerIdOf } from "../binlog/replication/server-id.ts";
import { readMetadata } from "../binlog/server/metadata.ts";
import { type Gtid, gtidText, lastCurrentOf, lastOf, parseGtids, timelineOf } from "./gtid.ts";

export const GTID_COLUMNS =
  "@@global.gtid_binlog_state AS written, @@global.gtid_slave_pos AS replicated, @@global.server_id AS server_id";

export interface Server {
  member: string;
  /** The columns of `GTID_COLUMNS`. `replica` is the replication status, which must be read after them. */
  facts: Row;
  replica: Row | undefined;
  /** The value of `Metadata.ownWrite`. */
  noted: string;
}

/**
 * Returns the newest GTID if it was written locally on a replica. Returns null if it came from the upstream, or was
 * written on the primary. Once a later reign has written, a local write counts as part of the history.
 */
export function ownWriteOf({ member, facts, replica, noted }: Server): Gtid | null {
  const written = parseGtids(textOf(facts["written"]));
  const last = lastOf(written);
  if (last === null || timelineOf(last) !== null) return null;
  if (gtidText(last) === noted) return last;
  const replicated = parseGtids(textOf(facts["replicated"]));
  const sequenceIn = (text: unknown) => lastCurrentOf(parseGtids(textOf(text)), { written, replicated })?.sequence ?? 0;
  const applied = sequenceIn(facts["replicated"]);
  const isOwnId = followerIdOf(Number(facts["server_id"]), member) === followerIdOf(last.server, member);
  const reign = lastOf(written.filter((gtid) => timelineOf(gtid) !== null));
  if (last.sequence <= applied) return null;
  // The SQL thread logs a transaction before it records it in `gtid_slave_pos`.
  const isApplying = replica?.["Slave_SQL_Running"] === "Yes";
  const received = isApplying ? parseGtids(textOf(replica["Gtid_IO_Pos"])) : [];
  // The upstream may write under the id that this server had, because packages give all servers the same id.
  if (received.some(({ server, sequence }) => server === last.server && sequence >= last.sequence)) return null;
  if (reign === null) return replica && isOwnId ? last : null;
  // The reign's transactions did not arrive by replication, so this server is that reign's primary.
  if (reign.sequence > applied) return null;
  const isBeingApplied = isApplying && last.sequence <= sequenceIn(replica["Gtid_IO_Pos"]);
  return isOwnId || !isBeingApplied ? last : null;
}

export async function findOwnWrite(control: Control): Promise<Gtid | null> {
  const { applicationName: member, dataDirectory } = control.options;
  const [facts = {}] = await ask(control, `SELECT ${GTID_COLUMNS}`);
  const replica = await replicaStatus((sql) => ask(control, sql));
  return ownWriteOf({ member, facts, replica, noted: readMetadata(dataDirectory).ownWrite });
}
