/**
 * A primary had every commit when it opened, and has written every commit since. So whoever has its whole log has them
 * all, whatever the replicas have acknowledged. Spec: SYNC-1, SYNC-15
 */
import { isInRecovery, type MemberServerReport, type Padding } from "../../../domain/messages.ts";
import type { MemberName } from "../../../domain/names.ts";
import { comparePositions, coversPosition, lsnDistance, type Position } from "../../../domain/position.ts";
import { lastReadReport } from "../members/datasources.ts";
import { hasReleased } from "../identity/duplicate-agents.ts";
import { findLogProblem } from "../identity/lost-log.ts";
import type { ClusterState, DurableState } from "../state/state.ts";

export interface EpochOwner {
  epoch: number;
  primary: MemberName;
}

/** The end of a log, and the padding before it that holds no records and so cannot be lost. */
export interface LogEnd extends Padding {
  position: Position | null;
}

/** Whether a primary has had no duplicate agent, and has lost no log, since it opened in its epoch. */
export function isIntactSince({ identities }: DurableState, { primary, epoch }: EpochOwner): boolean {
  const { forkedEpoch, lostEpoch } = identities[primary] ?? { forkedEpoch: 0, lostEpoch: 0 };
  return Math.max(forkedEpoch, lostEpoch) < epoch;
}

/** Whether the member `name` is that primary, or has its log up to the end. */
export function holdsLogOf(state: ClusterState, owner: EpochOwner, name: MemberName): boolean {
  const { durable, live } = state;
  const { primary, epoch } = owner;
  // If two agents have reported as the primary, the other machine may have the commits. If its data directory was
  // replaced by an older copy, it lacks some of them.
  if (live.hosts[primary]?.poll.ownEpoch !== epoch || !isIntactSince(durable, owner)) return false;
  if (name === primary) return true;
  const [own, end] = [live.hosts[name]?.poll.server?.position, findFinalReport(state, owner)];
  if (!own || !end?.position) return false;
  // Everything that clients wrote comes before the checkpoint of a clean stop.
  if (end.shutdownLsn !== null) return comparePositions(own, { ...end.position, lsn: end.shutdownLsn }) === "covers";
  const order = comparePositions(own, end.position);
  if (order !== "behind") return order === "equal" || order === "covers";
  return measureMissingRecords(own, { ...end.health, position: end.position }) === 0;
}

/** Returns a report that shows where the log of a primary ends, if that log is certain to hold all its own commits. */
export function findFinalReport(state: ClusterState, owner: EpochOwner): MemberServerReport | null {
  const { primary, epoch } = owner;
  if (!hasReleased(state, owner)) return null;
  const downtime = state.live.hosts[primary]?.downtime;
  const server = downtime?.isRead ? downtime.server : lastReadReport(state, primary);
  // The tables of MariaDB and MySQL can hold more than the binary log.
  if (!server || (server.engine !== "postgres" && state.durable.incompleteLog?.epoch === epoch)) return null;
  return downtime?.isRead || (isInRecovery(server.report) && server.isWhole) ? server : null;
}

/** Returns how much of the log up to this end is missing at `own`. */
export function measureMissingRecords(own: Position, { position, paddingBytes, paddingEnd }: LogEnd): number {
  if (position === null || comparePositions(position, own) !== "covers") return 0;
  const missingUpTo = (lsn: string): number => Math.max(0, Number(lsnDistance(lsn, own.lsn)));
  return missingUpTo(position.lsn) - Math.min(paddingBytes, missingUpTo(paddingEnd ?? position.lsn));
}

/**
 * Whether the primary's log also has every commit that a replica may have acknowledged, which is all that a read quorum
 * would find. It has not if it was once longer, or was not flushed.
 */
export function isLogTrusted(state: ClusterState, owner: EpochOwner): boolean {
  const { durable, live } = state;
  const { position, tail } = findFinalReport(state, owner) ?? {};
  // After a clean stop the position is the start of the last record.
  const end = position && { ...position, lsn: tail?.lsn ?? position.lsn };
  // If the member never opened, its binary log lacks the transactions that were only in its relay log.
  const wasOpen = durable.reigns.some(({ epoch, opened }) => opened && epoch === owner.epoch);
  if (!end || !wasOpen || durable.incompleteLog?.epoch === owner.epoch || findLogProblem(state, owner.primary))
    return false;
  return Object.values(live.hosts).every(
    ({ poll: { server } }) => !server?.position || coversPosition(end, server.position),
  );
}
