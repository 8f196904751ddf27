/** The server ids that MariaDB members use as primary and as replica. */
import { crc32 } from "node:zlib";
import type { QueryFn } from "../connection/connection.ts";

/** The range of the ids that primaries write under. No member's configured `server_id` may be in it. */
const FIRST_REIGN_ID = 0x4900_0000;
const REIGN_IDS = 0x100_0000;

/** The server id under which the primary of a timeline writes. */
export function primaryServerId(timeline: number): number {
  return FIRST_REIGN_ID + (timeline % REIGN_IDS);
}

const FIRST_REPLICA_ID = FIRST_REIGN_ID + REIGN_IDS;

/**
 * Returns the server id that `member` uses as a replica. `server` is its configured id.
 *
 * No primary writes under the returned id. That matters because a replica skips events that carry its own id, even if
 * it has since lost them. An old primary that was restored from a backup would silently miss rows.
 *
 * The id also differs between members, even if packages have configured the same id everywhere. Of two streams with the
 * same id, a primary ends the older one.
 */
export function replicaServerId(server: number, member: string): number {
  return isReplicaServerId(server)
    ? server
    : FIRST_REPLICA_ID + (crc32(Buffer.from(`${server} ${member}`)) % REIGN_IDS);
}

export function isReplicaServerId(server: number): boolean {
  return server >= FIRST_REPLICA_ID && server < FIRST_REPLICA_ID + REIGN_IDS;
}

export async function setReplicaServerId(query: QueryFn, member: string): Promise<void> {
  const [row] = await query("SELECT @@global.server_id AS id");
  await query(`SET GLOBAL server_id = ${replicaServerId(Number(row?.["id"]), member)}`);
}

/**
 * The range of the ids that `markerServerId` returns. Operators often derive server ids from IP addresses. This range
 * would be multicast addresses, so it is unlikely to be in use.
 */
const FIRST_MARKER_ID = 0xe000_0000;

/**
 * Returns the server id for a timeline's marker: a transaction that changes nothing, and that a promotion may log to
 * show where the timeline begins.
 */
export function markerServerId(timeline: number): number {
  return FIRST_MARKER_ID + (timeline % REIGN_IDS);
}

/** The inverse of `markerServerId`. Returns null for any other server id. */
export function decodeMarkerTimeline(server: number): number | null {
  return decodePrimaryTimeline(server - FIRST_MARKER_ID + FIRST_REIGN_ID);
}

/** Returns the timeline whose primary writes under this server id, or null for any other id. */
export function decodePrimaryTimeline(server: number): number | null {
  const timeline = server - FIRST_REIGN_ID;
  return timeline > 0 && timeline < REIGN_IDS ? timeline : null;
}
