/**
 * Tracks an incident's doubts. A doubt is a former primary that may have had writes which the new primary lacks.
 * Tracking continues long after the incident has ended. These functions mutate the record. Spec: INCIDENT-2
 */
import type { ClusterState, ClusterStep } from "#shared/core/cluster/state/state.ts";
import { withoutStatements } from "#shared/domain/errant.ts";
import type { Loss } from "#shared/domain/loss.ts";
import { parseLsn } from "#shared/domain/position.ts";
import type { Doubt, IncidentRecord } from "./record.ts";

/**
 * Writes on the old primary are attributed to an incident for this long after its end. A client that is still connected
 * there writes within this time. Later writes are not attributed to any incident. Spec: INCIDENT-2
 */
const LATE_WRITES_MS = 60_000;

/**
 * Records how sure it is that the new primary has all writes. Only an election or a switch gives any assurance. Without
 * one, writes are in doubt from when the successor last had all commits until the old primary's fence was proved.
 * Spec: INCIDENT-2
 */
export function recordSuccessor(
  record: IncidentRecord,
  { epoch, member }: { epoch: number; member: string },
  { state, events }: Pick<ClusterStep, "state" | "events">,
): void {
  const hasEvent = (kind: string): boolean => events.some((event) => event.kind === kind);
  const { isLossless, isLocal, proof } = state.durable.reigns.find((reign) => reign.epoch === epoch) ?? {};
  const reason = record.cause === "switch" ? "switch" : isLocal ? "whole-log" : "synchronous";
  record.assurance = isLossless ? reason : hasEvent("candidate-chosen") ? "whole-log" : null;
  if (isLocal) record.risk = "uncompared";
  else if (proof === "asserted" || hasEvent("read-quorum-overridden")) record.risk = "forced";
  else if (state.durable.durability !== "sync") record.risk = "asynchronous";
  else record.risk = hasEvent("durability-unobserved") ? "unobserved" : "unprotected";
  if (hasFilters(state, member)) record.filteredOn = member;
  const position = state.live.hosts[member]?.poll.server?.position;
  if (position?.own !== undefined) record.hadOwnWrite = true;
  const { cancelledUntil } = record;
  if (position && cancelledUntil && parseLsn(position.lsn) >= parseLsn(cancelledUntil)) delete record.cancelledUntil;
}

/** Returns what the primary has reported about writes that no replica has although nothing is broken. Spec: LOSS-4 */
export function findUnreplicated(
  { live }: ClusterState,
  member: string,
): Pick<IncidentRecord, "unloggedTables" | "cancelledUntil"> {
  const { unloggedTables, cancelledUntil } = live.hosts[member]?.poll.server?.health ?? {};
  return { ...(unloggedTables && { unloggedTables }), ...(cancelledUntil && { cancelledUntil }) };
}

/** Whether the member has replication filters. Log positions do not reveal what filters have left out. */
export function hasFilters({ live }: ClusterState, member: string): boolean {
  return live.hosts[member]?.poll.server?.health.troubles.some(({ code }) => code === "replication-filters") ?? false;
}

/** If the state machine has just recorded that `member` may have lost writes, adds that to the incident as a doubt. */
export function recordNewLoss(record: IncidentRecord, member: string, before: ClusterState, state: ClusterState): void {
  const memberBefore = before.durable.members[member];
  const loss = findLoss(record, { member }, state);
  if (!loss || memberBefore?.lostWrites?.includes(loss)) return;
  if (record.doubts.some((doubt) => doubt.member === member && doubt.end === undefined)) return;
  // If the member was a replica, the writes were made directly on it. They count only for an incident that is still in
  // progress.
  if (memberBefore?.role === "primary" || record.toWallMs === null)
    record.doubts.push({ member, amount: loss.amount, foundWallMs: loss.wallMs });
}

/**
 * Updates each unsettled doubt from the state machine's record of the same loss, and settles the doubt once that record
 * is gone. The member can also have losses from earlier and later incidents, which are ignored.
 */
export function updateDoubts(record: IncidentRecord, before: ClusterState, { state, events }: ClusterStep): void {
  for (const doubt of record.doubts.filter(({ end }) => end === undefined)) {
    const [memberBefore, memberNow] = [before.durable.members[doubt.member], state.durable.members[doubt.member]];
    const loss = findLoss(record, doubt, state);
    if (loss) {
      doubt.foundWallMs = loss.wallMs;
      if (memberBefore?.role === "primary") doubt.amount = loss.amount ?? doubt.amount;
      if (loss.cause !== undefined) doubt.cause = loss.cause;
      const { incarnation, lostEpoch = 0 } = state.durable.identities[doubt.member] ?? {};
      const hasLostLog = lostEpoch >= (loss.epoch ?? Infinity);
      if (loss.foundBy !== "failover" || loss.incarnation !== incarnation || hasLostLog) doubt.isDataGone = true;
      if (loss.report !== undefined) doubt.rebuild ??= withoutStatements(loss.report);
    } else if (findLoss(record, doubt, before)) {
      const isByOperator = events.some(({ kind }) =>
        ["loss-acknowledged", "member-removed", "host-replaced", "coordinator-restated"].includes(kind),
      );
      // A member's list of losses has a maximum length, so a newer loss can push this one out without disproving it.
      const isDisplaced = memberNow?.lostWrites?.length === memberBefore?.lostWrites?.length;
      doubt.end = isByOperator || isDisplaced ? "closed" : "disproved";
      doubt.endedWallMs = state.live.wallMs;
      if (events.some(({ kind }) => kind === "loss-acknowledged"))
        doubt.acknowledgedBy = events.find((event) => event.kind === "operator-command")?.by;
    }
  }
}

/**
 * Records writes on the old primary after the failover. A privileged MariaDB client can keep writing there, although
 * the server is read-only.
 */
export function recordLateWrites(record: IncidentRecord, member: string, { durable, live }: ClusterState): void {
  const { server, incarnation = "" } = live.hosts[member]?.poll ?? {};
  const errant = server?.health.errant;
  if (member !== record.member || server?.position?.own === undefined || !errant || errant.isHarmless) return;
  const known = record.lateWrites;
  const sinceEndMs = live.wallMs - (record.toWallMs ?? live.wallMs);
  const isSoon = sinceEndMs <= LATE_WRITES_MS || durable.members[member]?.role === "primary";
  if (known ? known.incarnation === incarnation && errant.count > known.count : isSoon)
    record.lateWrites = { count: errant.count, toWallMs: live.wallMs, incarnation };
}

/**
 * Finds the state machine's record of lost writes on this member that is dated `foundWallMs`. Without `foundWallMs`,
 * returns the member's newest such record since the incident began.
 */
function findLoss(
  { fromWallMs }: IncidentRecord,
  { member, foundWallMs }: Pick<Doubt, "member" | "foundWallMs">,
  { durable }: ClusterState,
): Loss | undefined {
  return durable.members[member]?.lostWrites?.findLast(
    ({ of, wallMs }) => of === undefined && (foundWallMs === undefined ? wallMs >= fromWallMs : wallMs === foundWallMs),
  );
}
