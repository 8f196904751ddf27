/** The server ids that MariaDB members use as primary and as replica. */
import { crc32 } from "../log/events.ts";
import type { Ask } from "../connection/connection.ts";

/** No server id of a member may be in this range. */
const FIRST_REIGN_ID = 0x4900_0000;
const REIGN_IDS = 0x100_0000;

/** The server id under which the primary of a timeline writes. */
export function serverIdOf(timeline: number): number {
  return FIRST_REIGN_ID + (timeline % REIGN_IDS);
}

const FIRST_FOLLOWER_ID = FIRST_REIGN_ID + REIGN_IDS;

/**
 * The server id of replica `member`, whose own is `server`. A replica skips what its upstream has under the replica's
 * id, also what it has lost itself since: a former primary that was restored from a backup would silently lack rows.
 * Nobody writes under this id. No two members share one, because a primary ends the older of two such streams; but their
 * own ids are often the same, as packages set them.
 */
export function followerIdOf(server: number, member: string): number {
  return server >= FIRST_FOLLOWER_ID && server < FIRST_FOLLOWER_ID + REIGN_IDS
    ? server
    : FIRST_FOLLOWER_ID + (crc32(Buffer.from(`${server} ${member}`)) % REIGN_IDS);
}

export async function setFollowerId(ask: Ask, member: string): Promise<void> {
  const [row] = await ask("SELECT @@global.server_id AS id");
  await ask(`SET GLOBAL server_id = ${followerIdOf(Number(row?.["id"]), member)}`);
}

/** Operators derive server ids from addresses. These would be multicast addresses. */
const FIRST_MARKER_ID = 0xe000_0000;

/** The server id of the one transaction that can mark the beginning of a timeline. */
export function markerIdOf(timeline: number): number {
  return FIRST_MARKER_ID + (timeline % REIGN_IDS);
}

/** The timeline whose marker has a server id; null for any other id. */
export function markedBy(server: number): number | null {
  return reignOf(server - FIRST_MARKER_ID + FIRST_REIGN_ID);
}

/** The timeline whose primary writes under a server id; null for any other server. */
export function reignOf(server: number): number | null {
  const timeline = server - FIRST_REIGN_ID;
  return timeline > 0 && timeline < REIGN_IDS ? timeline : null;
}
