/**
 * Sync sets (Spec: SYNC-1) say which members must acknowledge a commit, and therefore whose positions a failover must
 * read.
 *
 * If k of n members had to acknowledge a commit, then any n - k + 1 of them include at least one that has it. These are
 * a read quorum.
 *
 * Each set under which a commit may have been acknowledged stays stored until a newer set covers it. A set covers the
 * older ones when k of its members have flushed a position past every earlier acknowledged commit. Until then a
 * failover needs, for every stored set, either a read quorum or a candidate whose log reaches the position at which a
 * later set took effect.
 *
 * A set is stored before it is sent to a server. Apart from that, a change of sets may be interrupted at any point.
 *
 * Sets outlive synchronous durability: after a change to asynchronous (change.ts) they stay stored until every member
 * has the commits that were acknowledged under them.
 *
 * Why older sets count: b alone acknowledges commit W. b is promoted with the set {c}, and dies before c has W. If only
 * {c} counted, c would be elected, and W would be lost.
 */
import { MIN_ACK_WAIT_MS, type SyncSet } from "../../../domain/messages.ts";
import type { MemberName } from "../../../domain/names.ts";
import { coversPosition, type Position } from "../../../domain/position.ts";
import { buildStreamName } from "../../../domain/host-replacement.ts";
import { isReporting, isOnline, isPossibleSuccessor, activePrimary, streamsFrom } from "../members/datasources.ts";
import { isElectable, hasElectoratePolledSince } from "../lease/electorate.ts";
import { acknowledgerId, parseNonceCounter } from "../identity/duplicate-agents.ts";
import { restartsUntil } from "../lease/agent-restart.ts";
import { hasNoExpiry, haveProofsEnded } from "../lease/lease.ts";
import { promisedUntil } from "../lease/promises.ts";
import { isReplicationStalled } from "../members/replication.ts";
import { silentSince } from "../state/silence.ts";
import { findOwnEpoch } from "../state/voucher.ts";
import type { AssignedSet, ClusterState, DurableState, OpenSyncSet, PhaseOf, SyncPolicy } from "../state/state.ts";
import { membersLackingUnlogged } from "../members/unlogged.ts";
import { emit, endPlan, isRecoveringAutomatically, nextOp, setPhase, type StepContext } from "../state/context.ts";
import {
  isOnlyTimedOut,
  isPaused,
  mayHaveReleasedCommits,
  mayJoinSet,
  pauseDroppedAcknowledgers,
  pauseSilentAcknowledgers,
} from "./degrade.ts";
import { type EpochOwner, holdsLogOf, isLogTrusted } from "./primary-log.ts";
import { followMembers } from "./default.ts";
import { reportShortage } from "./shortage.ts";
import { possibleAcknowledgers, clearSiteLostIfBack, filterBySyncSite } from "../members/placement.ts";
import { mayWin } from "../members/sites.ts";

type Reigning = PhaseOf<"reigning">;
type DesiredSet = Pick<SyncSet, "k" | "members">;

/** The sync set of a server whose commits wait for no replica. */
const EMPTY_SET: DesiredSet = { k: 0, members: [] };

/**
 * Advances the sync sets as far as the members' reports allow. A set is first assigned, then in force, and then covers
 * the older sets.
 */
export function advanceSync(ctx: StepContext): void {
  const { phase } = ctx.durable;
  if (phase.kind === "founding") return;
  followMembers(ctx);
  const requested = requestedSyncPolicy(ctx.durable);
  assignToReplicas(ctx, phase.kind === "reigning" ? phase.primary : null, requested);
  if (phase.kind !== "reigning" || !phase.opened) return;
  recordSetInForce(ctx, phase);
  clearSiteLostIfBack(ctx, phase.primary);
  if (requested === null) {
    retireHeld(ctx);
    return relax(ctx, phase);
  }
  retireCovered(ctx);
  // Until the change to synchronous completes, failover ignores its sync set, and change.ts assigns it to the primary.
  if (ctx.durable.durability === "sync") updatePrimarySet(ctx, phase);
}

/**
 * The sync policy that servers must apply, including during a change to synchronous; null if commits wait for no
 * replica.
 */
export function requestedSyncPolicy({ durability, durabilityChange, syncPolicy }: DurableState): SyncPolicy | null {
  const isChangingToSync = durabilityChange !== null && durabilityChange.step.kind !== "relaxing";
  return durability === "sync" || isChangingToSync ? syncPolicy : null;
}

/** The sync set to send to a member's server, with stream names in place of member names; null if it never had one. */
export function syncSetForReply({ durable }: ClusterState, name: MemberName): SyncSet | null {
  const assigned = durable.syncTold[name];
  if (!assigned) return null;
  const { version, k, members, tags } = assigned;
  return { version, k, members: members.map((each) => buildStreamName(each, tags?.[each])) };
}

/**
 * Whether a member's server was seen to use its assigned set. If it were opened before that, its first commits might
 * wait for no replica. Spec: SYNC-3
 */
export function usesAssignedSet({ durable, live }: ClusterState, name: MemberName): boolean {
  const assigned = durable.syncTold[name];
  return assigned !== undefined && live.hosts[name]?.poll.server?.sync?.version === assigned.version;
}

/**
 * Stores the sync set that a new primary uses from its first write. Called when its epoch starts, because it may
 * acknowledge commits before the coordinator sees that it is writable.
 */
export function recordOpeningSet(
  ctx: StepContext,
  { epoch, member: name, isLocal = false }: { epoch: number; member: MemberName; isLocal?: boolean },
): void {
  if (ctx.durable.durability !== "sync") return recordAsyncOpeningSet(ctx, { epoch, member: name });
  const assigned = ctx.durable.syncTold[name];
  // The first primary, and a primary that is opened by force, may commit without any replica until it gets a set.
  // A local epoch begins under the set of the epoch before it, which is the assigned one or is still stored.
  const used = assigned && (isLocal || usesAssignedSet(ctx, name)) ? assigned : { version: 0, ...EMPTY_SET };
  storeSet(ctx, toOpenSyncSet(ctx, used, { epoch, primary: name }));
  // An assigned set that the server was not yet seen to use may come into force at any time, so a failover must count
  // it too.
  if (assigned && used !== assigned) storeSet(ctx, toOpenSyncSet(ctx, assigned, { epoch, primary: name }));
  if (ctx.durable.isSiteLost) replaceLostSiteInSet(ctx, { epoch, primary: name });
}

/**
 * Replaces a new primary's sync set if it names members of a lost site instead of the remaining replicas, because its
 * commits would hang. The new set is assigned together with the epoch, so that the remaining replicas can follow at
 * once. Spec: SITE-4
 */
function replaceLostSiteInSet(ctx: StepContext, { epoch, primary }: EpochOwner): void {
  const { members: all, syncPolicy, syncTold } = ctx.durable;
  const present = Object.keys(all).filter(
    (name) => name !== primary && isPossibleSuccessor(ctx, name) && isReporting(ctx, name) && isElectable(ctx, name),
  );
  const [k, members] = [syncPolicy.k, filterBySyncSite(ctx, primary, present)];
  if (members.length < k || members.every((name) => syncTold[primary]?.members.includes(name))) return;
  changeSet(ctx, { epoch, primary }, { k, members });
}

/**
 * Stores an empty sync set for a new primary in asynchronous mode, if sets from the synchronous time are still stored.
 * This epoch adds no guaranteed commits. So once the server is seen to use the empty set, its position is past every
 * commit of the earlier sets.
 */
function recordAsyncOpeningSet(ctx: StepContext, { epoch, member: name }: { epoch: number; member: MemberName }): void {
  const { syncSets, syncTold } = ctx.durable;
  if (syncSets.length === 0) return;
  // Each reign adds an empty set, and a member may be away for many reigns, so the list would keep growing. The first
  // and the newest empty set are enough.
  const emptySets = syncSets.filter(({ k, from }) => k === 0 && from !== null);
  const needed = new Set([emptySets[0], emptySets.at(-1), syncSets.at(-1)]);
  ctx.durable = { ...ctx.durable, syncSets: syncSets.filter((set) => set.k > 0 || needed.has(set)) };
  const assigned = syncTold[name];
  const version = assigned?.k === 0 ? assigned.version : 0;
  storeSet(ctx, { version, epoch, primary: name, ...EMPTY_SET, members: [], from: null });
}

/**
 * Replaces all sync sets with the worst case, because a coordinator restored from a backup does not know which were in
 * force. The last primary has every commit that was acknowledged in earlier epochs. A commit of its own epoch may be on
 * any single other member, so a failover must read all members until a known set covers the assumed one. The assumed
 * set has version 0, and each server gets a new set. Spec: ID-9, SYNC-9
 */
export function assumeWorstCaseSet(ctx: StepContext, { epoch, primary }: { epoch: number; primary: MemberName }): void {
  const others = Object.keys(ctx.durable.members).filter((name) => name !== primary);
  const seen = Object.values(ctx.live.hosts).map((host) => host.poll.syncSeen);
  const syncVersion = Math.max(ctx.durable.syncVersion, ...seen);
  // In asynchronous mode nothing needs to be assumed if no member ever had a set. A member that had one may still have
  // waited for replicas.
  if (ctx.durable.durability !== "sync" && syncVersion === 0) return;
  ctx.durable = { ...ctx.durable, syncVersion, syncTold: {}, syncSets: [] };
  storeSet(
    ctx,
    toOpenSyncSet(ctx, { version: 0, k: 1, members: others, ...collectStreamTags(ctx, others) }, { epoch, primary }),
  );
}

/**
 * Drops the sync sets of an epoch in which no server can have become writable: no lease was granted, or the elected
 * member released the epoch without beginning its promotion. No commit was acknowledged in that epoch, so a failover
 * need not wait for those read quorums. Spec: SYNC-1
 */
export function dropUnopenedSets(ctx: StepContext, owner: EpochOwner): void {
  const { epoch, primary } = owner;
  const poll = ctx.live.hosts[primary]?.poll;
  const wasRefused = poll !== undefined && poll.released >= epoch && poll.attempted < epoch;
  if (ctx.lease?.epoch !== epoch || wasRefused) dropSets(ctx, owner);
}

/**
 * Drops the sync sets of an ended epoch if its primary reports, after the end, that it never began to make its server
 * writable. An earlier report proves nothing, because the lease still allowed it to begin. Such a report can arrive
 * late, so the poll must return the nonce of a reply from after the end. An agent that has lost its state is assumed to
 * have begun. Spec: SYNC-1
 */
export function dropUnattemptedSets(ctx: StepContext, owner: EpochOwner): void {
  const { epoch, primary } = owner;
  const host = ctx.live.hosts[primary];
  if (host === undefined || ctx.lease?.epoch !== epoch) return;
  if ((parseNonceCounter(ctx.live, host.poll.nonce) ?? -1) <= ctx.live.endNonce) return;
  // After a restore, the last known primary may not be the member that was given this epoch.
  if (ctx.lease.member !== primary) return;
  if (host.poll.attempted < epoch && findOwnEpoch(ctx, primary) < epoch) dropSets(ctx, owner);
}

export function dropSets(ctx: StepContext, { epoch, primary }: EpochOwner): void {
  const syncSets = ctx.durable.syncSets.filter((set) => set.epoch !== epoch || set.primary !== primary);
  if (syncSets.length < ctx.durable.syncSets.length) ctx.durable = { ...ctx.durable, syncSets };
}

/** A set without a read quorum, with the members that could not be read. */
export interface MissingQuorum {
  version: number;
  missing: MemberName[];
}

/**
 * Returns the sync sets of which too few members are `ready` (have a final position) to form a read quorum. Electing a
 * successor despite such a set could lose an acknowledged commit. The last primary's whole log satisfies all sets.
 * Spec: SYNC-1
 */
export function missingQuorums(state: ClusterState, ready: readonly MemberName[]): MissingQuorum[] {
  const { durable } = state;
  const last = durable.syncSets.at(-1);
  const holders = last ? ready.filter((name) => holdsLogOf(state, last, name)) : [];
  if (last && holders.some((name) => name === last.primary || isLogTrusted(state, last))) return [];
  return durable.syncSets.flatMap((set, index): MissingQuorum[] => {
    if (isCoveredByLaterSet(state, index, ready)) return [];
    const missing = set.members.filter((entry) => !ready.includes(entry.name) || !isSameIncarnation(state, entry));
    const read = set.members.length - missing.length;
    return read >= readQuorum(set) ? [] : [{ version: set.version, missing: missing.map(({ name }) => name) }];
  });
}

/** The members that are missing from these read quorums, without duplicates. */
export function listMissingMembers(unread: MissingQuorum[]): MemberName[] {
  return [...new Set(unread.flatMap(({ missing }) => missing))];
}

/**
 * Whether a `ready` member has the position from which a later set was in force. Every commit that was acknowledged
 * under the set at `index` is before that position, and the winner will have everything that the `ready` members have.
 */
function isCoveredByLaterSet({ durable, live }: ClusterState, index: number, ready: readonly MemberName[]): boolean {
  const positions = ready.flatMap((name) => live.hosts[name]?.poll.server?.position ?? []);
  return durable.syncSets
    .slice(index + 1)
    .some(({ from }) => from !== null && positions.some((position) => coversPosition(position, from)));
}

/**
 * Whether a failover is certain to find every acknowledged commit. For that, every sync set must be known and must
 * require an acknowledgement, and no commit may have skipped the wait for replicas (a gap).
 */
export function isProtected(state: ClusterState): boolean {
  const { durable } = state;
  if (durable.syncGap || durable.optOutGap || mayHaveReleasedCommits(state)) return false;
  if (membersLackingUnlogged(state).length > 0) return false;
  return durable.durability === "sync" && durable.syncSets.every(({ k, version }) => k > 0 && version > 0);
}

/** How many members of a set must be read to find every commit acknowledged under it; 0 if none had to acknowledge. */
function readQuorum({ k, members }: OpenSyncSet): number {
  return k === 0 ? 0 : members.length - k + 1;
}

/**
 * Begins or ends the suspicion of a silent primary. During a suspicion its replicas are frozen, so the primary cannot
 * complete a commit even if its lease still runs and its server is up. A suspicion begins only if enough replicas are
 * available to make that certain. Spec: SYNC-6
 */
export function updateSuspicion(ctx: StepContext, phase: Reigning): void {
  const { durable, live } = ctx;
  const isSync = durable.durability === "sync";
  if (!isSync && !phase.isSuspected) return;
  // A restarted coordinator has not heard the primary yet. That is no sign of life, so a stored suspicion continues.
  const isStillUnheard = phase.isSuspected && live.hosts[phase.primary] === undefined;
  // If the replicas are giving the primary promises, it is alive and merely cannot reach the coordinator.
  const isSilent = (isStillUnheard || live.at >= silentFrom(ctx, phase)) && promisedUntil(ctx) === null;
  if (phase.isSuspected) {
    if (isSilent && isSync && durable.policy === "automatic") return;
    const op = nextOp(ctx);
    emit(ctx, { kind: "suspicion-over", op, epoch: phase.epoch, member: phase.primary });
    return setPhase(ctx, { ...phase, op, isSuspected: false });
  }
  const mayAct = durable.policy === "automatic" && (durable.operation === null || isRecoveringAutomatically(ctx));
  if (!isSilent || !mayAct || hasNoExpiry(ctx) || !canRevoke(ctx, phase)) return;
  // If no electable member has polled lately, the coordinator itself may be cut off. Suspecting the primary could then
  // end a healthy reign. Spec: PROOF-7
  if (!hasElectoratePolledSince(ctx, phase.primary, silentFrom(ctx, phase) - durable.settings.pollTimeoutMs)) return;
  // An automatic recovery must not delay a failover, so it ends here. Spec: REBUILD-3
  endPlan(ctx, "no-active-primary");
  const op = nextOp(ctx);
  emit(ctx, { kind: "primary-suspected", op, epoch: phase.epoch, member: phase.primary });
  setPhase(ctx, { ...phase, op, isSuspected: true });
}

/** When a suspicion can begin, on the coordinator's clock (`live.at`); null if it cannot. */
export function suspicionAt(state: ClusterState, phase: Reigning): number | null {
  const { durable } = state;
  if (durable.durability !== "sync" || phase.isSuspected || durable.policy !== "automatic") return null;
  return silentFrom(state, phase);
}

/**
 * When a primary starts to count as silent, on the coordinator's clock. A new coordinator instance waits one whole
 * lease longer, because the instance that it replaced may still be answering the primary, until it fails to extend the
 * lease and exits. A port that refuses the replicas does not shorten the wait, because a packet filter may be what
 * refuses, while the server still answers a connector. Spec: SYNC-6
 */
function silentFrom(state: ClusterState, { primary }: Reigning): number {
  const { suspicionMs, ttlMs } = state.durable.settings;
  const leaseMs = Math.max(ttlMs, state.lease?.ttlMs ?? 0);
  return Math.max(silentSince(state, primary), leaseMs, restartsUntil(state, primary)) + suspicionMs;
}

/**
 * Whether the primary can no longer complete a commit (the proof `revoked`). That is so if, in each sync set that it
 * may use, a read quorum is frozen, which leaves too few members to acknowledge. Only a freeze ordered by this
 * suspicion counts, because after an earlier freeze a replica may have followed the primary again. Spec: SYNC-6
 */
export function isRevoked(ctx: StepContext, phase: Reigning): boolean {
  if (!phase.isSuspected) return false;
  // A primary that cannot commit still answers reads, for as long as a connector has a proof. Spec: READ-4
  if (!haveProofsEnded(ctx, phase.epoch)) return false;
  return areReadQuorumsFrozen(ctx, phase, (name) => {
    const receiver = ctx.live.hosts[name]?.poll.server?.receiver;
    return receiver?.state === "frozen" && receiver.op === phase.op;
  });
}

/**
 * Whether freezing the available replicas would prove `revoked`. If not, a suspicion could stall commits without
 * leading to a failover. Spec: SYNC-6
 */
function canRevoke(ctx: StepContext, phase: Reigning): boolean {
  // If only an operator could replace the primary, ending its reign early gains nothing.
  if (!ctx.durable.electorate.members.some((name) => name !== phase.primary && mayWin(ctx, name))) return false;
  return areReadQuorumsFrozen(ctx, phase, (name) => {
    const isUp = ctx.live.hosts[name]?.poll.server?.report.state === "running";
    return isUp && isReporting(ctx, name) && isElectable(ctx, name) && isOnline(ctx, name);
  });
}

function areReadQuorumsFrozen(
  state: ClusterState,
  { epoch }: Reigning,
  isFrozen: (name: MemberName) => boolean,
): boolean {
  // While the primary is not waiting for its replicas (a gap), freezing them does not stop its commits.
  // Spec: WATCH-4
  if (state.durable.syncGap?.until === null || state.durable.optOutGap?.until === null) return false;
  const sets = state.durable.syncSets.filter((set) => set.epoch === epoch);
  return (
    sets.length > 0 &&
    sets.every((set) => {
      const frozen = set.members.filter((entry) => isSameIncarnation(state, entry) && isFrozen(entry.name)).length;
      // Version 0 is the set that a restored coordinator only assumes. It says whose positions to read, but the primary
      // may really wait for other members, so freezing these proves nothing.
      return set.version > 0 && set.k > 0 && frozen >= readQuorum(set);
    })
  );
}

/**
 * Assigns each replica the set that it would use as the primary, so that its commits wait from the moment of a
 * promotion. The set names the other members that can be elected, as far as `syncSite` allows. Spec: SYNC-3, HOSTS-1
 */
function assignToReplicas(ctx: StepContext, primary: MemberName | null, requested: SyncPolicy | null): void {
  const { members } = ctx.durable;
  for (const { name, role } of Object.values(members)) {
    if (name === primary) continue;
    if (requested === null) {
      assignEmptySet(ctx, name);
      continue;
    }
    // The last primary keeps the set of its reign, unless that set is empty although `onLoss` is `block`.
    const assigned = ctx.durable.syncTold[name];
    if (role === "primary" && assigned !== undefined && (assigned.k > 0 || requested.onLoss === "degrade")) continue;
    const others = possibleAcknowledgers(ctx, name);
    const k = Math.min(requested.k, others.length);
    if (!isAssigned(ctx, name, { k, members: others })) assignSyncSet(ctx, name, { k, members: others });
  }
}

/**
 * Empties the sync set of a server that has ever had one. A restored coordinator may have forgotten the set, so the
 * agent's report (`syncSeen`) counts too. A server that is promoted before it has heard of this makes its commits wait
 * until it has. Spec: SYNC-9
 */
function assignEmptySet(ctx: StepContext, name: MemberName): void {
  const wasAssigned = ctx.durable.syncTold[name] !== undefined || (ctx.live.hosts[name]?.poll.syncSeen ?? 0) > 0;
  if (wasAssigned && !isAssigned(ctx, name, EMPTY_SET)) assignSyncSet(ctx, name, EMPTY_SET);
}

/**
 * Records the log position from which a sync set is in force. That position must be read after every process of the
 * primary's server uses the set. Otherwise a commit beyond it might have waited for the older set.
 */
function recordSetInForce(ctx: StepContext, { primary, epoch }: Reigning): void {
  const server = ctx.live.hosts[primary]?.poll.server;
  const inUse = server?.phase === "open" ? server.sync : null;
  const position = server?.position;
  if (!inUse || !position || ctx.live.hosts[primary]?.poll.attempted !== epoch) return;
  const set = ctx.durable.syncSets.find((entry) => entry.version === inUse.version && entry.epoch === epoch);
  if (!set || set.from !== null) return;
  const syncSets = ctx.durable.syncSets.map((entry) => (entry === set ? { ...entry, from: position } : entry));
  ctx.durable = { ...ctx.durable, syncSets };
  emit(ctx, { kind: "sync-set-taken", member: primary, version: set.version }, ctx.durable.durabilityChange?.op);
}

/**
 * Drops the older sets once `k` members of the newest set have every commit that was acknowledged before it. Dropping
 * them earlier would let a failover miss such a commit. Spec: SYNC-1
 */
function retireCovered(ctx: StepContext): void {
  const { syncSets } = ctx.durable;
  const newest = syncSets.at(-1);
  const until = newest?.from;
  // A set with `k` = 0 covers nothing, because none of its members has to have the earlier commits.
  if (syncSets.length < 2 || !newest || newest.k === 0 || !until) return;
  if (listCaughtUpMembers(ctx, newest).length < newest.k) return;
  const retired = syncSets.slice(0, -1).map(({ version }) => version);
  emit(ctx, { kind: "sync-sets-covered", version: newest.version, retired });
  ctx.durable = { ...ctx.durable, syncSets: [newest] };
}

/** The members of a set that stream from its primary and have the position from which the set was in force. */
export function listCaughtUpMembers(ctx: StepContext, { members, primary, from }: OpenSyncSet): MemberName[] {
  if (from === null) return [];
  return members
    .filter((entry) => isSameIncarnation(ctx, entry) && hasPosition(ctx, entry.name, { primary, from }))
    .map(getName);
}

function hasPosition(
  ctx: StepContext,
  name: MemberName,
  { primary, from }: { primary: MemberName; from: Position },
): boolean {
  const position = ctx.live.hosts[name]?.poll.server?.position ?? null;
  return position !== null && streamsFrom(ctx, name, primary) && coversPosition(position, from);
}

/**
 * In asynchronous mode, drops all sets once every member has the commits that were acknowledged under them. Members
 * that cannot be elected now count too: one that is away could later be elected without those commits. Spec: SYNC-9
 */
function retireHeld(ctx: StepContext): void {
  const { syncSets, members } = ctx.durable;
  const newest = syncSets.at(-1);
  if (!newest || newest.k > 0 || newest.from === null) return;
  const { primary, from, version } = newest;
  const others = Object.keys(members).filter((name) => name !== primary);
  if (!others.every((name) => hasPosition(ctx, name, { primary, from }))) return;
  emit(ctx, { kind: "sync-sets-covered", version, retired: syncSets.map((set) => set.version) });
  ctx.durable = { ...ctx.durable, syncSets: [] };
}

/**
 * In asynchronous mode, tells the primary to wait for no replica. While older sets count, this empty set is stored too,
 * because the position from which it is in force marks the end of the guaranteed commits. Spec: SYNC-9
 */
function relax(ctx: StepContext, { primary, epoch }: Reigning): void {
  const { plan, syncSets, durabilityChange } = ctx.durable;
  const newest = syncSets.at(-1);
  if (plan?.kind === "switch") return;
  if (!newest) return assignEmptySet(ctx, primary);
  const isOwnEmptySet = newest.epoch === epoch && newest.version > 0 && newest.k === 0;
  if (isOwnEmptySet && isAssigned(ctx, primary, EMPTY_SET)) return;
  const assigned = assignSyncSet(ctx, primary, EMPTY_SET);
  storeSet(ctx, toOpenSyncSet(ctx, assigned, { epoch, primary }));
  const { version } = assigned;
  emit(ctx, { kind: "sync-set-told", member: primary, version, k: 0, members: [] }, durabilityChange?.op);
}

/**
 * Assigns the primary its next sync set once the previous set is in force. A set with a lower `k` is assigned at once,
 * because commits hang until then. Spec: SYNC-2, SYNC-5
 */
function updatePrimarySet(ctx: StepContext, phase: Reigning): void {
  const { primary, epoch } = phase;
  const { plan, durabilityChange } = ctx.durable;
  if (phase.isSuspected) return;
  const newest = ctx.durable.syncSets.at(-1);
  const isOverdue =
    newest?.epoch === epoch && (pauseDroppedAcknowledgers(ctx, newest) || pauseSilentAcknowledgers(ctx, newest));
  if (plan?.kind === "switch" && !isOverdue) return;
  const eligible = eligibleAcknowledgers(ctx, primary, newest?.members.map(getName) ?? []);
  const desired = computeDesiredSet(ctx.durable.syncPolicy, eligible);
  if (desired && newest && !isOverdue && mayKeepProtection(ctx, newest, desired)) return;
  if (desired?.k === 0 && newest?.k !== 0 && !mayCommitAlone(ctx, primary)) return;
  const isLowered = desired !== null && newest !== undefined && newest.version > 0 && desired.k < newest.k;
  reportShortage(ctx, phase, { available: eligible.length, isLowered });
  if (desired === null || isSetUpToDate(ctx, newest, desired)) return;
  const isUrgent = isOverdue || !newest || newest.version === 0 || desired.k < newest.k;
  if (isUrgent || !shouldPostponeChange(ctx, newest, desired))
    changeSet(ctx, { epoch, primary }, desired, durabilityChange?.op);
}

/**
 * Whether `degrade` keeps a set that it would have to lower, because the missing replicas may still be acknowledging. If
 * they are not, the primary's agent reports that. Only a set that has worked is kept: the first one of a reign names
 * replicas that were lost long ago. Spec: SYNC-13
 */
function mayKeepProtection(ctx: StepContext, present: OpenSyncSet, desired: DesiredSet): boolean {
  if (desired.k >= present.k || present.k > ctx.durable.syncPolicy.k) return false;
  if (ctx.durable.syncSets.length > 1 || present.version === 0) return false;
  const members = present.members.filter((entry) => isSameIncarnation(ctx, entry)).map(getName);
  const eligible = members.filter((name) => desired.members.includes(name));
  // A replica that could take over under the lowered set must also be able to under this one.
  if (desired.k > 0 && eligible.length < readQuorum(present)) return false;
  return members.filter((name) => eligible.includes(name) || isOnlyTimedOut(ctx, name)).length >= present.k;
}

/**
 * Whether an empty set would let the primary's commits go on now. Such a set prevents a failover even if it never
 * arrives. So it is stored only for the reply to the primary's own poll, and not while its disk hangs. Spec: SYNC-15
 */
function mayCommitAlone({ live }: StepContext, primary: MemberName): boolean {
  const host = live.hosts[primary];
  return host?.handledAt === live.at && (host.poll.server?.health.commitWaitMs ?? 0) < MIN_ACK_WAIT_MS;
}

/** Records that the primary's commits so far have waited for no replica, as those of a new dataservice. Spec: SYNC-16 */
export function beginUnprotected(ctx: StepContext, primary: MemberName): void {
  const assigned = assignSyncSet(ctx, primary, EMPTY_SET);
  storeSet(ctx, toOpenSyncSet(ctx, assigned, { epoch: ctx.durable.epoch, primary }));
}

function changeSet(ctx: StepContext, { epoch, primary }: EpochOwner, desired: DesiredSet, op?: number): void {
  // The set is stored in the same step that assigns it. If a server used a set that is not stored, a failover could
  // miss the commits acknowledged under it.
  const assigned = assignSyncSet(ctx, primary, desired);
  const since = desired.k === 0 && { sinceWallMs: ctx.live.wallMs };
  storeSet(ctx, { ...toOpenSyncSet(ctx, assigned, { epoch, primary }), ...since });
  const { version, k } = assigned;
  emit(ctx, { kind: "sync-set-told", member: primary, version, k, members: assigned.members }, op);
}

/**
 * Whether a change of the primary's sync set should be postponed. That is so in two cases: the present set is not in
 * force yet, or the change would only remove members while a new primary's commits wait for its first replica. In the
 * second case the change would take CPU time from that replica's login, and on MySQL would block the login.
 * Spec: SYNC-5
 */
function shouldPostponeChange(ctx: StepContext, present: OpenSyncSet, { k, members }: DesiredSet): boolean {
  if (present.from === null) return true;
  const isFirstOfReign = ctx.durable.syncSets.at(-2)?.epoch !== present.epoch && ctx.durable.syncSets.length > 1;
  const isSubset = members.every((name) =>
    present.members.some((each) => each.name === name && isSameIncarnation(ctx, each)),
  );
  return isFirstOfReign && isSubset && k === present.k;
}

/**
 * The sync set that the primary should use now. Null if too few replicas can acknowledge and `onLoss` is `block`: the
 * primary then keeps its set, and commits wait.
 * Spec: SYNC-5
 */
function computeDesiredSet({ k, onLoss }: SyncPolicy, eligible: MemberName[]): DesiredSet | null {
  if (eligible.length >= k) return { k, members: eligible };
  return onLoss === "degrade" ? { k: eligible.length, members: eligible } : null;
}

/** The replicas that may acknowledge commits. `before` lists the members of the present set. Spec: SYNC-5 */
export function eligibleAcknowledgers(
  ctx: ClusterState,
  primary: MemberName,
  before: readonly MemberName[],
): MemberName[] {
  return filterBySyncSite(
    ctx,
    primary,
    Object.values(ctx.durable.members)
      .filter(({ name, role }) => role === "replica" && name !== primary)
      .filter(({ name }) => isPossibleSuccessor(ctx, name) || (before.includes(name) && isBackFromRestart(ctx, name)))
      // A member stays in the set until it has received nothing for `silentMs`. A new member must be streaming and
      // electable, because a failover could not use its acknowledgements otherwise.
      .filter(({ name }) => before.includes(name) || (streamsFrom(ctx, name, primary) && isElectable(ctx, name)))
      .filter(({ name }) => !isPaused(ctx, name) && (before.includes(name) || mayJoinSet(ctx, primary, name)))
      // In MAINTENANCE a stalled replica stays ONLINE, but commits would still wait for it.
      .filter(({ name }) => !isReplicationStalled(ctx, name))
      .map(getName),
  );
}

/**
 * Whether a member is OFFLINE only until it has caught up after a restart. Such a member stays in the sync set, because
 * a switch to it may follow at once. MySQL reconnects a replica that leaves or joins the set, so the switch would find
 * its target without a stream. Spec: SYNC-5
 */
function isBackFromRestart({ durable: { plan, members } }: ClusterState, name: MemberName): boolean {
  const isRestarted = plan?.kind === "recover" && plan.restart !== undefined && plan.member === name;
  return isRestarted && members[name]?.state === "offline" && !members[name].neverPrimary;
}

function getName({ name }: { name: MemberName }): MemberName {
  return name;
}

/** Whether the newest set is the wanted one, and its members still have the same data directories. */
export function isSetUpToDate(ctx: StepContext, newest: OpenSyncSet | undefined, desired: DesiredSet): boolean {
  if (!newest || newest.version === 0 || newest.k !== desired.k) return false;
  const names = newest.members.map(({ name }) => name);
  return sameNames(names, desired.members) && newest.members.every((entry) => isSameIncarnation(ctx, entry));
}

function isAssigned({ durable }: StepContext, name: MemberName, { k, members }: DesiredSet): boolean {
  const assigned = durable.syncTold[name];
  if (assigned === undefined || assigned.k !== k || !sameNames(assigned.members, members)) return false;
  return members.every((each) => hasCurrentTag(durable, assigned, each));
}

/**
 * Whether the set's stream tag for this member is current. The tag changes when `member replace` gives the member's
 * name to a new host. Spec: HOSTS-3
 */
function hasCurrentTag({ identities }: DurableState, { tags }: AssignedSet, name: MemberName): boolean {
  return tags?.[name] === identities[name]?.streamTag;
}

function collectStreamTags(
  { durable: { identities } }: StepContext,
  names: readonly MemberName[],
): Pick<AssignedSet, "tags"> {
  const tags = names.flatMap((name) =>
    identities[name]?.streamTag ? [[name, identities[name].streamTag] as const] : [],
  );
  return tags.length === 0 ? {} : { tags: Object.fromEntries(tags) };
}

function sameNames(a: readonly MemberName[], b: readonly MemberName[]): boolean {
  return a.length === b.length && a.every((name) => b.includes(name));
}

/**
 * Assigns a new set to a member's server. For a primary, the caller must also add the set to `syncSets`, or a failover
 * would not count it. Spec: SYNC-2
 */
export function assignSyncSet(ctx: StepContext, name: MemberName, { k, members }: DesiredSet): AssignedSet {
  const version = ctx.durable.syncVersion + 1;
  const assigned = { version, k, members, ...collectStreamTags(ctx, members) };
  ctx.durable = {
    ...ctx.durable,
    syncVersion: version,
    syncTold: { ...ctx.durable.syncTold, [name]: assigned },
  };
  return assigned;
}

function storeSet(ctx: StepContext, set: OpenSyncSet): void {
  ctx.durable = { ...ctx.durable, syncSets: [...ctx.durable.syncSets, set] };
}

/**
 * Converts an assigned set into the record that a failover counts. Each member is stored with the id of its data
 * directory (`incarnation`). If a member's host was replaced since the assignment (its stream tag differs), that id is
 * left empty. The member then never counts, because the acknowledgements came from the other host. Spec: SYNC-4
 */
export function toOpenSyncSet(
  { durable }: StepContext,
  assigned: AssignedSet,
  { epoch, primary }: EpochOwner,
): OpenSyncSet {
  const members = assigned.members.map((name) => ({
    name,
    incarnation: hasCurrentTag(durable, assigned, name) ? acknowledgerId(durable, name) : "",
  }));
  return { version: assigned.version, k: assigned.k, epoch, primary, members, from: null };
}

/**
 * Whether a member still has the data directory from which it acknowledged, and no duplicate agent has appeared since.
 * Otherwise its position says nothing about the commits acknowledged under its name. Spec: SYNC-4
 */
function isSameIncarnation({ durable }: ClusterState, { name, incarnation }: OpenSyncSet["members"][number]): boolean {
  return incarnation !== "" && acknowledgerId(durable, name) === incarnation;
}

/**
 * Describes the newest sync set for display. `settled` means that it belongs to the running primary, is in force,
 * requires an acknowledgement, and is the only set left.
 */
export function syncState(state: ClusterState): { k: number; members: MemberName[]; settled: boolean } | null {
  const newest = state.durable.syncSets.at(-1);
  if (!newest) return null;
  const isInForce = newest.from !== null && state.durable.syncSets.length === 1;
  const members = newest.members.map(({ name }) => name);
  return { k: newest.k, members, settled: isInForce && newest.k > 0 && activePrimary(state) === newest.primary };
}
