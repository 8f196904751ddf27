/**
 * Positions from GTIDs.
 *
 * Each reign writes under a `server_id` of its own, which contains its timeline number. So `gtid_binlog_state`, which
 * has the last sequence number of every server id, is a history of timelines, and the sequence number is the LSN. What
 * was written before the dataservice was bootstrapped, under whatever server ids, is timeline 1.
 *
 * A session on the primary can write under any other id. That continues the reign. If it is the end of a reign, the next one begins
 * with a marker, whose server id nobody uses again: the state would not show otherwise where the two meet.
 */
import { lsnOf, type Position } from "#shared/domain/position.ts";
import { markedBy, reignOf } from "../binlog/replication/server-id.ts";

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

export function gtidText({ domain, server, sequence }: Gtid): string {
  return `${domain}-${server}-${sequence}`;
}

/** The GTID with the highest sequence number; null for an empty log. */
export function lastOf(gtids: readonly Gtid[]): Gtid | null {
  return gtids.reduce<Gtid | null>((last, gtid) => (last && last.sequence >= gtid.sequence ? last : gtid), null);
}

/** What a server has in its binary log, and `gtid_slave_pos`. */
export interface Applied {
  written: readonly Gtid[];
  replicated: readonly Gtid[];
}

/**
 * Whether a GTID is what remains of a domain that was deleted from the binary log. A replica keeps these in `gtid_slave_pos`, in
 * `Gtid_IO_Pos` and in its relay log, and their sequence numbers may be the highest.
 */
export function isLeftOver({ domain, sequence }: Gtid, { written, replicated }: Applied): boolean {
  const isDeleted = written.length > 0 && written.every((gtid) => gtid.domain !== domain);
  return isDeleted && replicated.some((gtid) => gtid.domain === domain && gtid.sequence >= sequence);
}

/** As `lastOf`, without what is left over. */
export function lastCurrentOf(gtids: readonly Gtid[], applied: Applied): Gtid | null {
  return lastOf(gtids.filter((gtid) => !isLeftOver(gtid, applied)));
}

/** The timeline that a GTID's server id names; null for an id that is not Interrex's. */
export function timelineOf({ server }: Gtid): number | null {
  return reignOf(server) ?? markedBy(server);
}

export interface LogState {
  systemId: string;
  /** The last GTID of each server id in the binary log. */
  written: readonly Gtid[];
  /** What was received beyond that, oldest first. */
  received?: readonly Gtid[];
  /** The newest of `written`, if somebody wrote it on this replica. */
  own?: Gtid | null;
}

/** Spec: CHOOSE-4 */
export function positionOf({ systemId, written, received = [], own = null }: LogState): Position {
  const line = [...written.filter(({ sequence }) => sequence !== own?.sequence), ...received];
  const firstReign = Math.min(...line.filter((gtid) => timelineOf(gtid) !== null).map(({ sequence }) => sequence));
  // A server without any GTID is at the beginning of timeline 1.
  const ends = new Map([[1, 0]]);
  let timeline = 1;
  for (const gtid of line.toSorted((a, b) => a.sequence - b.sequence)) {
    if (markedBy(gtid.server) !== null) ends.set(timeline, gtid.sequence - 1);
    timeline = timelineOf(gtid) ?? timeline;
    // Without a marker, what is between two reigns is part of the later one.
    if (timelineOf(gtid) !== null || gtid.sequence < firstReign) ends.set(timeline, gtid.sequence);
  }
  ends.delete(timeline);
  return {
    engine: "mariadb",
    systemId,
    timeline,
    lsn: lsnOf(BigInt(lastOf(line)?.sequence ?? 0)),
    history: [...ends].map(([past, last]) => ({ timeline: past, endLsn: lsnOf(BigInt(last)) })),
    ...(own && { own: gtidText(own) }),
  };
}
