/**
 * Detects a transaction that was written locally on a MariaDB replica. The server id alone does not show that, because
 * a session can set any id, as `mariadb-binlog | mariadb` does.
 */
import { type Row, columnText } from "../binlog/connection/connection.ts";
import { runQuery, type Control } from "../binlog/control.ts";
import { replicaStatus } from "../binlog/replication/status.ts";
import { replicaServerId } from "../binlog/replication/server-id.ts";
import { type Metadata, readMetadata, updateMetadata } from "../binlog/server/metadata.ts";
import { type Gtid, formatGtid, findLastCurrentGtid, findLastGtid, parseGtids, getGtidTimeline } from "./gtid.ts";

export const GTID_COLUMNS =
  "@@global.gtid_binlog_state AS written, @@global.gtid_slave_pos AS replicated, @@global.server_id AS server_id";

export interface OwnWriteFacts {
  member: string;
  /** The columns of `GTID_COLUMNS`. `replica` is the replication status, which must be read after them. */
  facts: Row;
  replica: Row | undefined;
  metadata: Pick<Metadata, "ownWrite" | "followedAt">;
}

/** Returns the GTID of a replica's last local write, or null if there is none. Spec: RECOVER-1 */
export function detectOwnWrite(server: OwnWriteFacts): Gtid | null {
  return detectNewestWrite(server) ?? findWriteSince(parseGtids(columnText(server.facts["written"])), server.metadata);
}

/**
 * Returns a local write since the replica began to follow, even if it is not the newest transaction. Such a write takes
 * the sequence number of the primary's next transaction, which then fails. But a parallel applier still commits the later
 * ones of the same group.
 */
export function findWriteSince(written: readonly Gtid[], { followedAt }: OwnWriteFacts["metadata"]): Gtid | null {
  const own = written.find(({ server }) => server === followedAt?.server);
  return own && followedAt && own.sequence > followedAt.sequence ? own : null;
}

/** Records where a replica's log ends, from the columns of `GTID_COLUMNS`. */
export function recordFollowing(dataDirectory: string, facts: Row): void {
  const sequence = findLastGtid(parseGtids(columnText(facts["written"])))?.sequence ?? 0;
  updateMetadata(dataDirectory, { followedAt: { server: Number(facts["server_id"]), sequence } });
}

/**
 * Returns the newest GTID if it was written locally on a replica. Returns null if it came from the upstream, or was
 * written on the primary. Once a later reign has written, a local write counts as part of the history.
 */
function detectNewestWrite({ member, facts, replica, metadata }: OwnWriteFacts): Gtid | null {
  const written = parseGtids(columnText(facts["written"]));
  const last = findLastGtid(written);
  if (last === null || getGtidTimeline(last) !== null) return null;
  if (formatGtid(last) === metadata.ownWrite) return last;
  const replicated = parseGtids(columnText(facts["replicated"]));
  const parseLastSequence = (text: unknown) =>
    findLastCurrentGtid(parseGtids(columnText(text)), { written, replicated })?.sequence ?? 0;
  const applied = parseLastSequence(facts["replicated"]);
  const isOwnId = replicaServerId(Number(facts["server_id"]), member) === replicaServerId(last.server, member);
  const reign = findLastGtid(written.filter((gtid) => getGtidTimeline(gtid) !== null));
  if (last.sequence <= applied) return null;
  // The SQL thread logs a transaction before it records it in `gtid_slave_pos`.
  const isApplying = replica?.["Slave_SQL_Running"] === "Yes";
  const received = isApplying ? parseGtids(columnText(replica["Gtid_IO_Pos"])) : [];
  // The GTID was received from the upstream, so it is not local even if it has this server's former id. Packages give
  // all servers the same id.
  if (received.some(({ server, sequence }) => server === last.server && sequence >= last.sequence)) return null;
  if (reign === null) return replica && isOwnId ? last : null;
  // The reign's transactions did not arrive by replication, so this server is that reign's primary.
  if (reign.sequence > applied) return null;
  const isBeingApplied = isApplying && last.sequence <= parseLastSequence(replica["Gtid_IO_Pos"]);
  return isOwnId || !isBeingApplied ? last : null;
}

export async function findOwnWrite(control: Control): Promise<Gtid | null> {
  const { applicationName: member, dataDirectory } = control.options;
  const [facts = {}] = await runQuery(control, `SELECT ${GTID_COLUMNS}`);
  const replica = await replicaStatus((sql) => runQuery(control, sql));
  return detectOwnWrite({ member, facts, replica, metadata: readMetadata(dataDirectory) });
}
