/**
 * Changes between asynchronous and synchronous durability while the dataservice runs (Spec: SYNC-8, SYNC-9).
 *
 * The guarantee (`durability`) is kept apart from what the servers do. Synchronous durability is guaranteed only once
 * the servers enforce it, and the guarantee is withdrawn before any server stops waiting for replicas.
 *
 *   to synchronous: preparing -> arming -> covering -> (guaranteed)
 *   to asynchronous: (withdrawn) -> relaxing
 *
 * The default (default.ts) needs none of these steps. It begins at once, like a dataservice that has degraded, and is
 * in force as soon as a replica has caught up.
 *
 * Until the guarantee begins, the primary's new sync set is stored only in this change, and failover ignores it. Any
 * interruption leaves an asynchronous dataservice, whose servers are told to wait for no replica. After a withdrawal,
 * the sync sets are kept until every member has the commits that were acknowledged under them (`retireHeld` in
 * sync-sets.ts), even if the change itself fails.
 */
import type { Durability } from "../../../domain/datasource.ts";
import type { MemberName } from "../../../domain/names.ts";
import { hasTrait } from "../../../domain/problems/meanings.ts";
import { getEngineFacts } from "../members/engines.ts";
import { type ClusterResponse, refuseNoPrimary, refused } from "../state/responses.ts";
import { activePrimary, isReporting } from "../members/datasources.ts";
import type { DurabilityFailure } from "../state/events.ts";
import type { ClusterState, DurabilityChange, DurabilityStep, OpenSyncSet, SyncPolicy } from "../state/state.ts";
import {
  beginUnprotected,
  listCaughtUpMembers,
  toOpenSyncSet,
  isSetUpToDate,
  usesAssignedSet,
  eligibleAcknowledgers,
  assignSyncSet,
} from "./sync-sets.ts";
import { advanceGaps, findDurabilityBreach } from "./observed.ts";
import { type StepContext, emit, beginOperation, endOperation, nextOp } from "../state/context.ts";
import { computeDefaultPolicy, hasDefaultDurability, listCountedMembers } from "./default.ts";
import { getAckWaitMs, isDegrading } from "./degrade.ts";
import { possibleAcknowledgers } from "../members/placement.ts";

/**
 * The timeout is long because a change includes a checkpoint, which is slow on a busy server. The agent allows its
 * server the same time for that checkpoint. Spec: SYNC-8
 */
const CHANGE_TIMEOUT_MS = 120_000;

/**
 * Starts a change of durability, and replaces any change under way. `sync` says how many replicas must acknowledge;
 * null asks for asynchronous durability. `logRequest` is called only if the request is accepted. Spec: SYNC-8
 */
export function setDurability(ctx: StepContext, wanted: SyncPolicy | null, logRequest: () => void): ClusterResponse {
  const primary = activePrimary(ctx);
  if (primary === null) return refuseNoPrimary(ctx);
  const sync = wanted?.isDefault ? computeDefaultPolicy(listCountedMembers(ctx).length) : wanted;
  const refusal = sync && refuseIfUnsupported(ctx, primary, sync);
  if (refusal) return refusal;
  const lack =
    sync && !sync.isDefault && (refuseIfTooFewReplicas(ctx, primary, sync) ?? refuseIfBreached(ctx, primary, sync));
  if (lack) return lack;
  logRequest();
  interruptDurability(ctx, "durability-superseded");
  const { durability: from, syncPolicy } = ctx.durable;
  const op = nextOp(ctx);
  beginOperation(ctx, op, "set-durability", true);
  const to = sync === null ? "async" : "sync";
  const isPolicyChange = from === "sync" && sync !== null;
  const formerSync = syncPolicy.isDefault ? "default" : `${syncPolicy.k} ${syncPolicy.onLoss}`;
  const dropped = {
    ...(from === "sync" && sync === null && formerSync !== "1 block" && { formerSync }),
    ...(isPolicyChange && syncPolicy.k !== sync.k && { formerK: syncPolicy.k }),
    ...(isPolicyChange &&
      !sync.isDefault &&
      syncPolicy.onLoss === "degrade" &&
      sync.onLoss === "block" && { dropsDegrade: true as const }),
  };
  emit(ctx, { kind: "durability-changing", op, from, to, k: sync?.k ?? 0, ...dropped }, op);
  ctx.durable = { ...ctx.durable, syncPolicy: sync ?? syncPolicy };
  // The guarantee is withdrawn first. If a server stopped waiting for replicas before the withdrawal is stored, a
  // failover would wrongly assume that the replicas have every commit.
  if (sync === null) ctx.durable = { ...ctx.durable, durability: "async" };
  if (sync?.isDefault && from === "async") {
    ctx.durable = { ...ctx.durable, durability: "sync" };
    beginUnprotected(ctx, primary);
  }
  const step = sync === null ? "relaxing" : ctx.durable.durability === "sync" ? "adjusting" : "preparing";
  setStep(ctx, { op, step: { kind: step } });
  // This is also how an operator has a paused replica tried again at once. Spec: SYNC-14
  ctx.live = { ...ctx.live, planAt: ctx.live.at, syncPauses: {} };
  return { kind: "accepted", op };
}

function refuseIfUnsupported(
  { durable, live }: StepContext,
  primary: MemberName,
  { k, onLoss }: SyncPolicy,
): ClusterResponse | null {
  const { maxAcknowledgements, title } = getEngineFacts({ live }, primary);
  if (k <= maxAcknowledgements) return null;
  const remedy = `\`set durability sync 1${onLoss === "degrade" ? " degrade" : ""}\``;
  return refused(
    "not-supported",
    `'${durable.dataservice}' runs ${title}, where a commit can wait for one replica only: ${remedy}`,
  );
}

function refuseIfTooFewReplicas(ctx: StepContext, primary: MemberName, sync: SyncPolicy): ClusterResponse | null {
  const { dataservice, members, durability, syncPolicy } = ctx.durable;
  const { k } = sync;
  // An operator can keep or lower `k`, because that needs no additional replica.
  if (durability === "sync" && k <= syncPolicy.k && !wouldKeepWeakSet(ctx, primary, sync)) return null;
  const replicas = Object.keys(members).length - 1;
  if (k > replicas) {
    return refused(
      "target-not-eligible",
      `'${dataservice}' has ${replicas} replica${replicas === 1 ? "" : "s"}: ${k} cannot acknowledge; ask for fewer`,
    );
  }
  const eligible = eligibleAcknowledgers({ ...ctx, durable: { ...ctx.durable, syncPolicy: sync } }, primary, []);
  if (eligible.length >= k) return null;
  const others = Object.keys(members).filter((name) => name !== primary && !eligible.includes(name));
  return refused(
    "target-not-eligible",
    `${eligible.length} of the ${k} replicas that are to acknowledge are ONLINE, stream from '${primary}@${dataservice}' and may be elected: \`recover\` ${others.join(", ")} first, or ask for fewer`,
  );
}

/** `block` keeps the present set while replicas are missing. If `degrade` has weakened it, commits stay unprotected. */
function wouldKeepWeakSet(ctx: StepContext, primary: MemberName, { k, onLoss }: SyncPolicy): boolean {
  const present = ctx.durable.syncTold[primary];
  if (onLoss !== "block" || !isDegrading(ctx) || !present) return false;
  return present.k < k || present.members.some((name) => !possibleAcknowledgers(ctx, primary).includes(name));
}

/**
 * Refuses the change while the primary, or a replica that would acknowledge, reports a problem that breaks synchronous
 * durability. The coordinator would otherwise claim a guarantee that does not hold. Spec: WATCH-3
 */
function refuseIfBreached(ctx: StepContext, primary: MemberName, { k }: SyncPolicy): ClusterResponse | null {
  const { dataservice, durability, syncPolicy } = ctx.durable;
  // An operator must be able to lower `k`, whatever else is wrong.
  if (durability === "sync" && k < syncPolicy.k) return null;
  const breach = findDurabilityBreach(ctx, [primary, ...eligibleAcknowledgers(ctx, primary, [])]);
  if (breach === null) return null;
  const { member, detail, remedy = "" } = breach;
  return refused(
    "wrong-state",
    `commits cannot be guaranteed to survive a failover: on '${member}@${dataservice}', ${detail}. ${remedy}`.trim(),
  );
}

/**
 * Advances the change under way as far as the members' reports allow. Also ends a durability gap (a time in which
 * commits did not wait for replicas) once that is safe.
 */
export function advanceDurability(ctx: StepContext): void {
  advanceGaps(ctx);
  const { durabilityChange: change } = ctx.durable;
  const primary = activePrimary(ctx);
  if (change === null || primary === null) return;
  const breach =
    change.step.kind === "relaxing"
      ? null
      : findDurabilityBreach(ctx, [primary, ...eligibleAcknowledgers(ctx, primary, [])]);
  // MySQL counts a commit as unacknowledged if it was under way when semi-synchronous replication was turned on. The
  // next acknowledgement covers that commit, so this problem ends by itself.
  if (breach?.code === "unacknowledged-commits") return failIfTimedOut(ctx, change);
  if (breach && !(hasDefaultDurability(ctx) && hasTrait(breach, "opt-out")))
    return failChange(ctx, change, "condition-broken");
  switch (change.step.kind) {
    case "preparing":
      return prepare(ctx, change, primary);
    case "arming":
      return arm(ctx, change, change.step.set);
    case "covering":
      return cover(ctx, change, change.step.set);
    case "adjusting":
      return isAdjusted(ctx) || isDegraded(ctx, primary)
        ? completeChange(ctx, change, "sync")
        : failIfTimedOut(ctx, change);
    case "relaxing":
      return isRelaxed(ctx, primary) ? completeChange(ctx, change, "async") : failIfTimedOut(ctx, change);
  }
}

/**
 * Waits until each replica that could be promoted uses a sync set. Once durability is synchronous, a server without a
 * set is never opened, so a failover would find no candidate.
 */
function prepare(ctx: StepContext, change: DurabilityChange, primary: MemberName): void {
  const { members, syncPolicy } = ctx.durable;
  // This first count includes replicas that are not streaming, because MySQL reconnects a replica when it applies its
  // sync set. No commit waits for replicas yet, so a missing stream is no reason to fail.
  if (eligibleAcknowledgers(ctx, primary, Object.keys(members)).length < syncPolicy.k)
    return failChange(ctx, change, "too-few-replicas");
  const eligible = eligibleAcknowledgers(ctx, primary, []);
  if (eligible.length < syncPolicy.k) return failIfTimedOut(ctx, change);
  if (!eligible.every((name) => usesAssignedSet(ctx, name))) return failIfTimedOut(ctx, change);
  assignToPrimary(ctx, change, primary, eligible);
}

/**
 * Waits until every process of the primary's server uses the new sync set. Then records the primary's log position:
 * every commit beyond it has waited for that set. Spec: SYNC-8
 */
function arm(ctx: StepContext, change: DurabilityChange, set: OpenSyncSet): void {
  if (replaceOutdated(ctx, change, set)) return;
  const poll = ctx.live.hosts[set.primary]?.poll;
  const server = poll?.server;
  const isInUse = server?.phase === "open" && server.sync?.version === set.version && poll?.attempted === set.epoch;
  if (!isInUse || !server.position) return failIfTimedOut(ctx, change);
  const { op } = change;
  emit(ctx, { kind: "sync-set-taken", member: set.primary, version: set.version }, op);
  const inForce = { ...set, from: server.position };
  setStep(ctx, { op, step: { kind: "covering", set: inForce } });
  cover(ctx, { op, step: { kind: "covering", set: inForce } }, inForce);
}

/**
 * Waits until `k` members of the set have all that was written before the set was in force. Until then, a failover that
 * reads only this set could miss an earlier commit. Spec: SYNC-8
 */
function cover(ctx: StepContext, change: DurabilityChange, set: OpenSyncSet): void {
  if (replaceOutdated(ctx, change, set)) return;
  if (listCaughtUpMembers(ctx, set).length < set.k) return failIfTimedOut(ctx, change);
  const retired = ctx.durable.syncSets.map(({ version }) => version);
  emit(ctx, { kind: "sync-sets-covered", version: set.version, retired }, change.op);
  ctx.durable = { ...ctx.durable, durability: "sync", syncSets: [set] };
  completeChange(ctx, change, "sync");
}

/**
 * Checks whether `set` still names the replicas that should acknowledge. If not, assigns the primary a new set and
 * returns true. A replica is added only once its own server uses a sync set. If too few replicas are left, fails the
 * change and returns true, because clients would wait without getting any guarantee. Spec: SYNC-8
 */
function replaceOutdated(ctx: StepContext, change: DurabilityChange, set: OpenSyncSet): boolean {
  const before = set.members.map(({ name }) => name);
  const eligible = eligibleAcknowledgers(ctx, set.primary, before);
  const { syncPolicy, settings } = ctx.durable;
  const isOverdue = syncPolicy.onLoss === "degrade" && getAckWaitMs(ctx, set.primary) >= settings.degradeMs;
  if (eligible.length < syncPolicy.k || isOverdue) {
    failChange(ctx, change, "too-few-replicas");
    return true;
  }
  const ready = eligible.filter((name) => before.includes(name) || usesAssignedSet(ctx, name));
  if (isSetUpToDate(ctx, set, { k: set.k, members: ready })) return false;
  assignToPrimary(ctx, change, set.primary, ready);
  return true;
}

function assignToPrimary(ctx: StepContext, { op }: DurabilityChange, primary: MemberName, members: MemberName[]): void {
  const { epoch, syncPolicy } = ctx.durable;
  const assigned = assignSyncSet(ctx, primary, { k: syncPolicy.k, members });
  const set = toOpenSyncSet(ctx, assigned, { epoch, primary });
  setStep(ctx, { op, step: { kind: "arming", set } });
  const { version, k } = assigned;
  emit(ctx, { kind: "sync-set-told", member: primary, version, k, members }, op);
}

/** Whether only one set is left, is in force, and requires the requested number of acknowledgements. */
function isAdjusted({ durable: { syncSets, syncPolicy, syncGap } }: StepContext): boolean {
  if (syncGap) return false;
  const [only, ...others] = syncSets;
  return only !== undefined && others.length === 0 && only.from !== null && only.k === syncPolicy.k;
}

/** Whether too few replicas are left, and the set is in force to which `degrade` has been lowered for that. */
function isDegraded(ctx: StepContext, primary: MemberName): boolean {
  const { syncSets, syncPolicy } = ctx.durable;
  const newest = syncSets.at(-1);
  if (!newest?.from || newest.k >= syncPolicy.k || !isDegrading(ctx)) return false;
  return eligibleAcknowledgers(ctx, primary, ctx.durable.syncTold[primary]?.members ?? []).length < syncPolicy.k;
}

/** Whether the primary was seen to wait for no replica, in every process of its server. */
function isRelaxed(ctx: StepContext, primary: MemberName): boolean {
  const { syncTold, syncSets } = ctx.durable;
  const assigned = syncTold[primary];
  // A restored coordinator learns from the primary's poll that its server has a set.
  if (assigned === undefined) return syncSets.length === 0 && isReporting(ctx, primary);
  return assigned.k === 0 && usesAssignedSet(ctx, primary) && syncSets.at(-1)?.from !== null;
}

function failIfTimedOut(ctx: StepContext, change: DurabilityChange): void {
  if (ctx.live.at - ctx.live.planAt >= CHANGE_TIMEOUT_MS) failChange(ctx, change, "durability-timed-out");
}

/** When the change under way times out, on the coordinator's clock (`live.at`); null if there is none. */
export function durabilityDeadline({ durable, live }: ClusterState): number | null {
  return durable.durabilityChange === null ? null : live.planAt + CHANGE_TIMEOUT_MS;
}

/** Fails the change under way, because the reign has ended or the operator has asked for another change. */
export function interruptDurability(ctx: StepContext, code: DurabilityFailure): void {
  const { durabilityChange: change } = ctx.durable;
  if (change !== null) failChange(ctx, change, code);
}

function completeChange(ctx: StepContext, { op }: DurabilityChange, to: Durability): void {
  const mayDegrade = to === "sync" && ctx.durable.syncPolicy.onLoss === "degrade";
  emit(ctx, { kind: "durability-changed", op, to, ...(mayDegrade && { mayDegrade }) }, op);
  ctx.durable = { ...ctx.durable, durabilityChange: null };
  endOperation(ctx, "");
}

/**
 * Ends the operation with an error code. A change from asynchronous to synchronous is abandoned. In the steps
 * `relaxing` and `adjusting` the new setting is already stored, so it still takes effect later.
 */
function failChange(ctx: StepContext, { op, step }: DurabilityChange, code: DurabilityFailure): void {
  const to = step.kind === "relaxing" ? "async" : "sync";
  if (isAlreadyStored(step)) emit(ctx, { kind: "durability-awaited", op, to, code }, op);
  else emit(ctx, { kind: "durability-unchanged", op, code }, op);
  ctx.durable = { ...ctx.durable, durabilityChange: null };
  endOperation(ctx, code);
}

function isAlreadyStored({ kind }: DurabilityStep): boolean {
  return kind === "relaxing" || kind === "adjusting";
}

function setStep(ctx: StepContext, change: DurabilityChange): void {
  ctx.durable = { ...ctx.durable, durabilityChange: change };
}
