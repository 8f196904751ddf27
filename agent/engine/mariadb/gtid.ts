/**
 * Positions from GTIDs.
 *
 * Each reign writes under a `server_id` of its own, which contains its timeline number. So `gtid_binlog_state`, which
 * has the last sequence number of every server id, is a history of timelines, and the sequence number is the LSN. What
 * was written before the dataservice was bootstrapped, under whatever server ids, is timeline 1.
 */
import { lsnOf, type Position } from "#shared/domain/position.ts";
import { reignOf, followerIdOf } from "../binlog/replication/server-id.ts";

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

export interface LogState {
  systemId: string;
  /** The last GTID of each server id in the binary log. */
  written: readonly Gtid[];
  /** What was received beyond that, oldest first. */
  received?: readonly Gtid[];
  /** What replication has applied, if this server follows another: its other writes are its own. */
  replicated?: { member: string; server: number; upTo: number } | null;
}

/** Spec: CHOOSE-4 */
export function positionOf({ systemId, written, received = [], replicated = null }: LogState): Position {
  const own = ownWrite(written, replicated);
  const gtids = [...written, ...received];
  const reigned = gtids.filter(({ server }) => reignOf(server) !== null).map(({ sequence }) => sequence);
  const firstReign = Math.min(...reigned);
  // A server without any GTID is at the beginning of timeline 1.
  const ends = new Map([[1, 0]]);
  for (const gtid of gtids) {
    const reign = reignOf(gtid.server);
    // After the first reign, what somebody wrote under another id is part of the reign that follows.
    if (gtid === own || (reign === null && gtid.sequence > firstReign)) continue;
    const timeline = reign ?? 1;
    ends.set(timeline, Math.max(gtid.sequence, ends.get(timeline) ?? 0));
  }
  const legs = [...ends].toSorted(([, a], [, b]) => a - b);
  const [timeline = 1, end = 0] = legs.pop() ?? [];
  return {
    engine: "mariadb",
    systemId,
    timeline,
    lsn: lsnOf(BigInt(end)),
    history: legs.map(([past, last]) => ({ timeline: past, endLsn: lsnOf(BigInt(last)) })),
    ...(own && { own: gtidText(own) }),
  };
}

/**
 * The newest write, if somebody made it on a replica: under the server's own id while it followed, or after a reign
 * that it does not belong to. Once a later reign has written, it is part of the line like everything before.
 */
function ownWrite(written: readonly Gtid[], replicated: LogState["replicated"]): Gtid | null {
  const last = lastOf(written);
  if (last === null || reignOf(last.server) !== null) return null;
  const isAfterReign = written.some(({ server }) => reignOf(server) !== null);
  if (isAfterReign || !replicated) return isAfterReign ? last : null;
  const { member, server, upTo } = replicated;
  return followerIdOf(server, member) === followerIdOf(last.server, member) && last.sequence > upTo ? last : null;
}
