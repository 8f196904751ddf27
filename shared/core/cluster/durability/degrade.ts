/**
 * With `degrade`, decides when commits stop waiting for a replica, and when they wait for it again.
 *
 * A replica's own reports cannot decide that. It may stream and acknowledge nothing, or acknowledge while its agent is
 * silent. So the primary's agent measures how long its commits have waited (`ackWaitMs`). Spec: SYNC-13, SYNC-14
 */
import { SUSPECTED_RELEASE_MS } from "../../../domain/continuing.ts";
import { isMemberStream } from "../../../domain/host-replacement.ts";
import type { Reply } from "../../../domain/messages.ts";
import type { MemberName } from "../../../domain/names.ts";
import { emit, type StepContext } from "../state/context.ts";
import { activePrimary, isRejoinPlanned, isReporting, streamsFrom } from "../members/datasources.ts";
import { findIssuedNonce } from "../lease/lease.ts";
import { hasReceivedAll, isCloseBehind } from "../members/replication.ts";
import { hasDefaultDurability } from "./default.ts";
import type { ClusterState, OpenSyncSet, SyncPause } from "../state/state.ts";

/** A lowered sync set gets this long to release the waiting commits, before it is lowered again. */
const RELEASE_MS = 2_000;
/** Each new trial of a replica may block commits for `degradeMs`, so the pauses between trials double. */
const PAUSE_MS = { first: 30_000, longest: 3_600_000 };
/** A replica that acknowledges for this long after its pause has recovered. */
const PROBATION_MS = 60_000;

export function isDegrading({ durable }: Pick<ClusterState, "durable">): boolean {
  return durable.durability === "sync" && durable.syncPolicy.onLoss === "degrade";
}

/** For how long the primary's commits had waited for an acknowledgement at its last poll. */
export function getAckWaitMs({ live }: Pick<ClusterState, "live">, primary: MemberName): number {
  return live.hosts[primary]?.poll.server?.health.ackWaitMs ?? 0;
}

/** When the primary's commits will have waited for `degradeMs`, on the coordinator's clock; null if none waits. */
export function degradeDeadline(state: ClusterState): number | null {
  const primary = activePrimary(state);
  const waitMs = primary === null ? 0 : getAckWaitMs(state, primary);
  if (primary === null || waitMs === 0 || !isDegrading(state)) return null;
  const dueAt = (state.live.hosts[primary]?.handledAt ?? 0) - waitMs + state.durable.settings.degradeMs;
  return Math.max(dueAt, ...Object.values(state.live.syncPauses).map(({ at }) => at + RELEASE_MS));
}

/**
 * Once commits have waited for `degradeMs`, takes the replicas that they wait for out of service as acknowledgers.
 * Returns whether it did. The caller then lowers the sync set. Spec: SYNC-13
 */
export function pauseSilentAcknowledgers(ctx: StepContext, { primary, k, members }: OpenSyncSet): boolean {
  const { at, hosts } = ctx.live;
  // Only the poll being handled says that commits still wait.
  if (k === 0 || hosts[primary]?.handledAt !== at || at < (degradeDeadline(ctx) ?? Infinity)) return false;
  const waitMs = getAckWaitMs(ctx, primary);
  const names = members.map(({ name }) => name);
  const looksHealthy = (name: MemberName): boolean =>
    (hosts[name]?.handledAt ?? 0) > at - waitMs && streamsFrom(ctx, name, primary) && hasReceivedAll(ctx, name);
  // If enough replicas look healthy, nothing shows which of them fails to acknowledge.
  const paused = names.filter(looksHealthy).length >= k ? names : names.filter((name) => !looksHealthy(name));
  const pauses = paused.map((name) => [name, nextPause(ctx, name, looksHealthy(name))] as const);
  ctx.live = { ...ctx.live, syncPauses: { ...ctx.live.syncPauses, ...Object.fromEntries(pauses) } };
  emit(ctx, { kind: "acknowledgements-missed", member: primary, members: paused, forMs: waitMs });
  return true;
}

/**
 * Takes the replicas out of service as acknowledgers that an operator has dropped from the primary's set with
 * `rex agent continue`. Returns whether there are any. Spec: ALONE-13
 */
export function pauseDroppedAcknowledgers(ctx: StepContext, { primary, version, k, members }: OpenSyncSet): boolean {
  const used = ctx.live.hosts[primary]?.poll.server?.sync;
  if (used?.version !== version || used.k >= k) return false;
  const dropped = members.filter(({ name }) => !used.members.some((stream) => isMemberStream(stream, name)));
  const pauses = dropped.map(({ name }) => [name, { at: ctx.live.at, forMs: 0 }] as const);
  ctx.live = { ...ctx.live, syncPauses: { ...ctx.live.syncPauses, ...Object.fromEntries(pauses) } };
  return true;
}

/**
 * Whether the old primary may have released its commits on an operator's order, and was lost before it could report
 * that. With `at`, only an order before that time counts. Spec: ALONE-13
 */
export function mayHaveReleasedCommits(state: ClusterState, primary = findDeposed(state), at = state.live.at): boolean {
  const { lease, live } = state;
  if (primary === null || !isDegrading(state) || isReporting(state, primary)) return false;
  if (lease?.member !== primary) return false;
  const host = live.hosts[primary];
  const answeredWallMs = Math.max(lease.grantedWallMs, (host && findIssuedNonce(host, host.poll)?.wallMs) ?? 0);
  return live.wallMs - (live.at - at) - answeredWallMs >= SUSPECTED_RELEASE_MS;
}

function findDeposed({ durable: { phase } }: ClusterState): MemberName | null {
  return "deposed" in phase ? phase.deposed : null;
}

/** A replica whose reports show its fault needs no pause the first time, because they also show when it is over. */
function nextPause({ durable, live }: StepContext, name: MemberName, looksHealthy: boolean): SyncPause {
  const last = live.syncPauses[name];
  const isRepeated = last !== undefined && live.at - last.at - last.forMs < PROBATION_MS + durable.settings.degradeMs;
  const forMs = Math.min(Math.max(PAUSE_MS.first, isRepeated ? 2 * last.forMs : 0), PAUSE_MS.longest);
  return { at: live.at, forMs: looksHealthy || isRepeated ? forMs : 0 };
}

/** Whether a replica has acknowledged nothing, and has not polled since the end of its pause. Spec: SYNC-14 */
export function isPaused(state: ClusterState, name: MemberName): boolean {
  const pause = state.live.syncPauses[name];
  if (!pause || !isDegrading(state)) return false;
  return (state.live.hosts[name]?.handledAt ?? 0) <= pause.at + pause.forMs;
}

/**
 * Whether a replica may join the sync set. One that is still catching up would make every commit wait until it is done.
 * Spec: SYNC-14
 */
export function mayJoinSet(state: ClusterState, primary: MemberName, name: MemberName): boolean {
  const mayCommitAlone = isDegrading(state) || (hasDefaultDurability(state) && !state.durable.syncTold[primary]?.k);
  return !mayCommitAlone || isCloseBehind(state, name);
}

/**
 * Whether a member is out of service only because a timeout has passed: its agent is silent, or its position stands
 * still. Its server may be acknowledging all the same.
 */
export function isOnlyTimedOut(state: ClusterState, name: MemberName): boolean {
  const record = state.durable.members[name];
  if (record?.role !== "replica" || record.neverPrimary || record.replicator !== undefined) return false;
  const { kind } = record.reason;
  const isTimedOut = record.state === "online" || kind === "manager-stopped" || kind === "not-replicating";
  return isTimedOut && !isRejoinPlanned(state, name);
}

/** Tells the primary's agent for how long its commits may wait, so that it terminates none that would soon succeed. */
export function buildDegradeLimit(state: ClusterState, host: MemberName): Pick<Reply, "degradeMs"> {
  const isTold = isDegrading(state) && host === activePrimary(state);
  return isTold ? { degradeMs: state.durable.settings.degradeMs } : {};
}
