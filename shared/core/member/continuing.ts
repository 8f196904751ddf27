/**
 * `rex agent continue`: writing without the coordinator and without some members.
 *
 * If the coordinator and a member are both unreachable, a primary cannot know that this member is not being promoted.
 * An operator can know it, and excuses that member from promising (a "waiver"). All other members must still give their
 * promises.
 *
 * A primary that has already stopped writing can never write in its epoch again. It starts the next epoch by itself (a
 * "local epoch"), and reports that to the coordinator later. Spec: ALONE-9
 */
import { type Clocks, largestElapsedMs } from "../../domain/clocks.ts";
import type { ContinueRefusal } from "../../domain/continuing.ts";
import { isInRecovery, MAX_LOCAL_REIGNS, type Reply } from "../../domain/messages.ts";
import type { MemberName } from "../../domain/names.ts";
import { hasReached, withoutLocalWrites } from "../../domain/position.ts";
import { DEFAULT_SETTINGS, expiryWaitMs } from "../../domain/settings.ts";
import { isMemberStream } from "../../domain/host-replacement.ts";
import { parseStoredVoucher } from "../../domain/voucher.ts";
import { beginOpening } from "./commands.ts";
import { hasNoUsableData, mayBeCopy, setDurable, type StepContext } from "./context.ts";
import { mayOpenWith } from "./lease-firewall.ts";
import { leaseRemainingMs } from "./lease.ts";
import { listOtherElectors, requestPromises } from "./promises.ts";
import type { ContinueOrder, MemberEvent, MemberState, PromiseRefusal } from "./state.ts";
import { usesNewestSyncSet } from "./sync.ts";

/** How long the agent collects responses before it decides. A member that knows of a successor needs time to say so. */
const RESPONSE_TIMEOUT_MS = 2_500;
/**
 * An epoch that starts without the coordinator skips timeline numbers. The coordinator may have assigned the next ones
 * to members that this one cannot reach. Spec: OPEN-9
 */
const TIMELINE_STEP = 5;
/** The refusals which show that another member has been, or is being, promoted. */
const SUCCESSOR_REFUSALS: ReadonlySet<string> = new Set<PromiseRefusal>([
  "epoch-superseded",
  "promotion-under-way",
  "frozen-for-a-successor",
]);

/**
 * Starts a `rex agent continue`, and requests promises from the other members. `advanceContinuing` decides later
 * whether it succeeds.
 */
export function beginContinuing(ctx: StepContext, without: MemberName[]): void {
  const { durable, phase, clocks } = ctx;
  const blocker = findBlocker(ctx);
  if (blocker !== null) return refuse(ctx, blocker);
  if (without.some((name) => !listOtherElectors(ctx).includes(name)))
    return refuse(ctx, "unknown-member", listOtherElectors(ctx));
  // A primary that has stopped writing can never write in the same epoch again, so it needs promises for the next one.
  const epoch = phase.kind === "open" ? phase.epoch : durable.attempted + 1;
  ctx.live = { ...ctx.live, continuing: { without, epoch, since: clocks, promised: [] } };
  requestPromises(ctx, { epoch, bindsMs: phase.kind === "open" ? durable.promiseBindsMs : computeLocalBindsMs(ctx) });
}

/** Returns why this member cannot continue as the primary, or null if it can. */
function findBlocker(ctx: StepContext): ContinueRefusal | null {
  const { durable, live, phase } = ctx;
  // In MAINTENANCE the lease does not expire, and servers are left to the operator.
  if (durable.policy === "maintenance") return "in-maintenance";
  if (phase.kind === "open") return null;
  const { attempted, epochSeen, ownEpoch, upstream, frozenOp, promise, releaseCause } = durable;
  const wasLastPrimary =
    attempted > 0 && epochSeen === attempted && ownEpoch === attempted && (promise?.epoch ?? 0) < attempted;
  // Only the last primary may make itself writable again. A later epoch, a command to follow or a freeze shows that
  // there may be a successor. And a copy of this host would write beside the original.
  if (!wasLastPrimary || upstream !== null || frozenOp !== null || mayBeCopy(ctx) || isKnownToBeReplaced(ctx))
    return "not-the-primary";
  // The fence, and the read-only start after it, must finish before a promotion can begin.
  if (phase.kind !== "closed" || phase.running !== null) return "server-not-ready";
  // If the coordinator commanded the fence, it meant to replace the primary, so a successor may be writing. A diverged
  // or damaged data directory must not become the primary's either.
  if (releaseCause === "commanded" || durable.wroteOutsideReign || hasNoUsableData(ctx)) return "not-the-primary";
  // Every poll lists the epochs that were started without the coordinator, and a poll with more of them would be
  // refused. Spec: ALONE-9
  if ((durable.localReigns?.length ?? 0) >= MAX_LOCAL_REIGNS) return "too-many-epochs";
  // A server that does not use its sync set yet would acknowledge commits without waiting for a replica. Spec: SYNC-3
  const isSyncSetInUse = durable.syncSet.version === 0 || usesNewestSyncSet(ctx);
  const { report, position, isWhole } = live.view;
  if (!isInRecovery(report) || !position || !isWhole || !isSyncSetInUse) return "server-not-ready";
  // A log that is shorter than before means that the data directory is an older copy, which lacks acknowledged commits.
  // Spec: ID-14
  return durable.furthest === null || hasReached(position, durable.furthest) ? null : "not-the-primary";
}

/**
 * Whether the coordinator's last signed summary of its state (the voucher) shows a later epoch, or lists this member as
 * failed or shunned. `epochSeen` would not reveal that, because a shunned old primary gets no command of its
 * successor's epoch.
 */
function isKnownToBeReplaced({ durable: { mac, attempted, host } }: StepContext): boolean {
  const voucher = parseStoredVoucher(mac);
  return voucher !== null && (voucher.epoch > attempted || voucher.aside.some(({ member }) => member === host));
}

/** The time until a pending `rex agent continue` is decided. Null if there is none, or its promotion is running. */
export function msUntilContinueDecision({ live, phase }: MemberState, clocks: Clocks): number | null {
  if (!live.continuing || phase.kind === "opening") return null;
  return Math.max(0, RESPONSE_TIMEOUT_MS - largestElapsedMs(live.continuing.since, clocks));
}

/**
 * Decides a pending `rex agent continue`, once the other members have had time to respond. If the server has to be
 * promoted, the operator gets the response when the promotion has ended.
 */
export function advanceContinuing(ctx: StepContext): void {
  const { continuing } = ctx.live;
  if (!continuing || msUntilContinueDecision(ctx, ctx.clocks) !== 0) return;
  const { epoch, since } = continuing;
  const isOpen = ctx.phase.kind === "open";
  // This `rex agent continue` has already started a promotion, so only its outcome is left to report.
  if (ctx.live.reopenedAt !== null && ctx.live.reopenedAt.monoMs > since.monoMs)
    return isOpen ? reportContinued(ctx, epoch, true) : refuse(ctx, "promotion-failed");
  // The checks are repeated, because the lease may have expired during the wait. The promises were then requested for
  // an epoch that is over.
  const blocker = !isOpen && epoch === ctx.durable.attempted ? "server-not-ready" : findBlocker(ctx);
  if (blocker !== null) return refuse(ctx, blocker);
  const missing = listOtherElectors(ctx).filter((name) => !continuing.promised.includes(name));
  // A member that has not promised, and that the operator has not excused, could be promoted and become a second
  // writer.
  if (!missing.every((name) => continuing.without.includes(name))) return refuse(ctx, "promise-missing", missing);
  if (!isOpen && !openLocalEpoch(ctx, continuing)) return refuse(ctx, "server-not-ready");
  setDurable(ctx, { waived: missing.length > 0 ? missing : undefined });
  ctx.events.push({ kind: "continued", epoch, without: missing });
  if (isOpen) reportContinued(ctx, epoch, false);
}

/**
 * Starts a new epoch without the coordinator, with a lease that rests on the members' promises. Returns whether the
 * promotion has begun. The members that promise need protocol version 5 for this. Spec: ALONE-9
 */
function openLocalEpoch(ctx: StepContext, { epoch, since }: ContinueOrder): boolean {
  const { bootId, leaseFirewall, view } = ctx.live;
  const { ttlMs, promoteMs } = DEFAULT_SETTINGS;
  // The lease counts from sending the requests, so that it expires before any of the promises does.
  const lease = { epoch, ttlMs, base: since, bootId, hasLeaseDoor: leaseFirewall.isEnabled };
  if (!view.position || leaseRemainingMs(lease, bootId, ctx.clocks) <= 0 || !mayOpenWith(ctx, lease)) return false;
  const { localReigns = [] } = ctx.durable;
  const knownTimelines = [view.position.timeline, view.health.archivedTimeline ?? 0, localReigns.at(-1)?.timeline ?? 0];
  const timeline = Math.max(...knownTimelines) + TIMELINE_STEP;
  const reign = { epoch, timeline, fork: withoutLocalWrites(view.position) };
  setDurable(ctx, { epochSeen: epoch, localReigns: [...localReigns, reign], promiseBindsMs: computeLocalBindsMs(ctx) });
  ctx.live = { ...ctx.live, reopenedAt: ctx.clocks };
  beginOpening(ctx, { kind: "promote", timeline, deadlineMs: promoteMs }, lease, null);
  return true;
}

/**
 * How long promises must last for an epoch that starts without the coordinator: as long as a coordinator would wait for
 * that epoch's lease to expire.
 */
function computeLocalBindsMs({ live: { fenceMs } }: StepContext): number {
  return expiryWaitMs({ ttlMs: DEFAULT_SETTINGS.ttlMs, fenceMs }, DEFAULT_SETTINGS);
}

/**
 * Counts a promise towards a pending `rex agent continue`. If its giver was excused from promising, it is reachable
 * again, so its promise is required again.
 */
export function recordPromiseForContinue(
  ctx: StepContext,
  { by, epoch, sent }: Extract<MemberEvent, { kind: "promised" }>,
): void {
  const { continuing } = ctx.live;
  // A response does not count if its request was sent before `rex agent continue` began (`since`). The new lease counts
  // from `since`, and that promise could end before it.
  if (continuing?.epoch === epoch && sent.monoMs >= continuing.since.monoMs)
    ctx.live = { ...ctx.live, continuing: { ...continuing, promised: [...continuing.promised, by] } };
  if (epoch === ctx.durable.attempted) endWaiver(ctx, [by]);
}

/**
 * Handles a refused promise. If the refusal shows that there is a successor, the operator was wrong, and two servers
 * would write. So a pending `rex agent continue` fails, and the refusing member is no longer excused from promising.
 */
export function recordRefusalForContinue(
  ctx: StepContext,
  { by, epoch, refusal }: Extract<MemberEvent, { kind: "not-promised" }>,
): void {
  if (!SUCCESSOR_REFUSALS.has(refusal)) return;
  if (ctx.live.continuing?.epoch === epoch && ctx.phase.kind !== "opening") refuse(ctx, "reign-superseded", [by]);
  if (epoch === ctx.durable.attempted) endWaiver(ctx, [by]);
}

/**
 * Handles a reply from the active coordinator. A pending `rex agent continue` is refused. Once the coordinator knows of
 * the epochs started without it, they are dropped from the state, and excused members must promise again.
 */
export function endContinuing(ctx: StepContext, sent: Clocks, { lease }: Reply): void {
  const { continuing, reopenedAt } = ctx.live;
  if (continuing && ctx.phase.kind !== "opening") refuse(ctx, "coordinator-answers");
  // The poll was sent before this member started its own epoch, so the coordinator has not heard of that epoch yet.
  if (reopenedAt !== null && sent.monoMs <= reopenedAt.monoMs) return;
  if (ctx.durable.localReigns) setDurable(ctx, { localReigns: undefined });
  // Nobody needs to be excused any longer. A lease comes with a list of required promisers that already takes the
  // excused members into account, and a member that is not the primary needs no promises.
  if (lease || ctx.phase.kind === "closed") endWaiver(ctx, ctx.durable.waived ?? []);
}

function endWaiver(ctx: StepContext, members: MemberName[]): void {
  const { waived = [] } = ctx.durable;
  const remaining = waived.filter((name) => !members.includes(name));
  if (remaining.length === waived.length) return;
  setDurable(ctx, { waived: remaining.length > 0 ? remaining : undefined });
  ctx.events.push({ kind: "waiver-ended", of: members });
}

function reportContinued(ctx: StepContext, epoch: number, isReopened: boolean): void {
  const { waived: without = [], syncSet } = ctx.durable;
  /**
   * Commits wait if the excused members leave too few replicas, even with `degrade`. The agent must not lower the sync
   * set by itself, because the coordinator would still assume that a replica has every commit. Spec: ALONE-9
   */
  const commitsWait =
    syncSet.members.filter((stream) => !without.some((name) => isMemberStream(stream, name))).length < syncSet.k;
  ctx.live = { ...ctx.live, continuing: null };
  ctx.effects.push({ kind: "answer-continue", answer: { ok: true, epoch, without, isReopened, commitsWait } });
}

function refuse(ctx: StepContext, code: ContinueRefusal, members: MemberName[] = []): void {
  ctx.live = { ...ctx.live, continuing: null };
  ctx.effects.push({ kind: "answer-continue", answer: { ok: false, code, members } });
}
