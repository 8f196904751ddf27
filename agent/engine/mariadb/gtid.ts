/**
 * Computes positions from MariaDB's GTIDs.
 *
 * Each reign writes under its own `server_id`, which encodes its timeline number. `gtid_binlog_state` has the last
 * sequence number of every server id, so it is a timeline history, and the sequence number is the LSN. Everything
 * written before the dataservice was bootstrapped is timeline 1, whatever its server ids.
 *
 * A session on the primary can also write under any other id, and such a write belongs to the current reign. If it is
 * the reign's last write, the state would not show where that reign ends. So the next reign then begins with a marker:
 * a transaction that changes nothing, under a server id that is never used again.
 *
 * Writes under other ids can also move the apparent end of timeline 1. So if two logs went from timeline 1 to the same
 * next timeline, they count as having left it at the same point. That holds, because only one reign has that
 * next timeline. A marker at every promotion would not replace the rule, because stored logs have none.
 */
import { formatLsn, type Position } from "#shared/domain/position.ts";
import { decodeMarkerTimeline, decodePrimaryTimeline } from "../binlog/replication/server-id.ts";

/** `domain-server-sequence`, as MariaDB prints it. */
export interface Gtid {
  domain: number;
  server: number;
  sequence: number;
}

/** Parses a list as in `gtid_binlog_state`. Throws on any other text. */
export function parseGtids(text: string): Gtid[] {
  const parts = text.split(",").flatMap((part) => (part.trim() === "" ? [] : [part.trim()]));
  return parts.map((part) => {
    const match = /^(\d+)-(\d+)-(\d+)$/.exec(part);
    if (!match) throw new Error(`not a GTID: ${part}`);
    return { domain: Number(match[1]), server: Number(match[2]), sequence: Number(match[3]) };
  });
}

export function formatGtid({ domain, server, sequence }: Gtid): string {
  return `${domain}-${server}-${sequence}`;
}

/** Returns the GTID with the highest sequence number, or null for an empty log. */
export function findLastGtid(gtids: readonly Gtid[]): Gtid | null {
  return gtids.reduce<Gtid | null>((last, gtid) => (last && last.sequence >= gtid.sequence ? last : gtid), null);
}

/** The GTIDs in a server's binary log (`written`), and those in `gtid_slave_pos` (`replicated`). */
export interface AppliedGtids {
  written: readonly Gtid[];
  replicated: readonly Gtid[];
}

/**
 * Whether a GTID is left over from a domain that was deleted from the binary log. A replica keeps such GTIDs in
 * `gtid_slave_pos`, in `Gtid_IO_Pos` and in its relay log, and their sequence numbers may be the highest.
 */
export function isLeftOver({ domain, sequence }: Gtid, { written, replicated }: AppliedGtids): boolean {
  const isDeleted = written.length > 0 && written.every((gtid) => gtid.domain !== domain);
  return isDeleted && replicated.some((gtid) => gtid.domain === domain && gtid.sequence >= sequence);
}

/** Like `findLastGtid`, but ignores GTIDs that are left over from a deleted domain. */
export function findLastCurrentGtid(gtids: readonly Gtid[], applied: AppliedGtids): Gtid | null {
  return findLastGtid(gtids.filter((gtid) => !isLeftOver(gtid, applied)));
}

/** Returns the timeline that a GTID's server id encodes, or null if Interrex did not assign that id. */
export function getGtidTimeline({ server }: Gtid): number | null {
  return decodePrimaryTimeline(server) ?? decodeMarkerTimeline(server);
}

export interface MariadbLogState {
  systemId: string;
  /** The last GTID of each server id in the binary log. */
  written: readonly Gtid[];
  /** The GTIDs that were received after those, oldest first. */
  received?: readonly Gtid[];
  /** The GTID of `written` that was written locally on this replica. */
  own?: Gtid | null;
}

/**
 * Computes the server's timeline, sequence number and timeline history. A local write (`own`) is left out of these, and
 * reported separately. Spec: CHOOSE-4
 */
export function computeMariadbPosition({ systemId, written, received = [], own = null }: MariadbLogState): Position {
  const gtids = [...written.filter(({ sequence }) => sequence !== own?.sequence), ...received];
  const firstReign = Math.min(
    ...gtids.filter((gtid) => getGtidTimeline(gtid) !== null).map(({ sequence }) => sequence),
  );
  // A server without any GTID is at the beginning of timeline 1.
  const ends = new Map([[1, 0]]);
  let timeline = 1;
  for (const gtid of gtids.toSorted((a, b) => a.sequence - b.sequence)) {
    if (decodeMarkerTimeline(gtid.server) !== null) ends.set(timeline, gtid.sequence - 1);
    timeline = getGtidTimeline(gtid) ?? timeline;
    // A transaction under an ordinary server id extends a timeline only before the first reign. If it lies between two
    // reigns, it belongs to the later one, unless a marker transaction has set the end of the earlier one.
    if (getGtidTimeline(gtid) !== null || gtid.sequence < firstReign) ends.set(timeline, gtid.sequence);
  }
  ends.delete(timeline);
  return {
    engine: "mariadb",
    systemId,
    timeline,
    lsn: formatLsn(BigInt(findLastGtid(gtids)?.sequence ?? 0)),
    history: [...ends].map(([past, last]) => ({ timeline: past, endLsn: formatLsn(BigInt(last)) })),
    ...(own && { own: formatGtid(own) }),
  };
}
