/**
 * `rex agent continue`: writing without the coordinator and without some members.
 *
 * If the coordinator and a member are both unreachable, a primary cannot know that this member is not being promoted.
 * An operator can know it, and waives that member's promise. All other members must still give theirs.
 *
 * A primary that has already stopped has released its epoch. It starts the next epoch by itself, and reports that to
 * the coordinator later. Spec: ALONE-9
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
 * A local epoch skips timeline numbers, because the coordinator may have assigned the next ones to members that this
 * one cannot reach. Spec: OPEN-9
 */
const TIMELINE_STEP = 5;
/** The refusals which show that another member has been, or is being, promoted. */
const SUCCESSOR_REFUSALS: ReadonlySet<string> = new Set<PromiseRefusal>([
  "epoch-superseded",
  "promotion-under-way",
  "frozen-for-a-successor",
]);

/** Accepts the operator's order, and requests promises from the other members. `advanceContinuing` decides later. */
export function beginContinuing(ctx: StepContext, without: MemberName[]): void {
  const { durable, phase, clocks } = ctx;
  const blocker = findBlocker(ctx);
  if (blocker !== null) return refuse(ctx, blocker);
  if (without.some((name) => !listOtherElectors(ctx).includes(name)))
    return refuse(ctx, "unknown-member", listOtherElectors(ctx));
  // A released epoch is never opened again, so a closed member needs promises for a new one.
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
  // Only the last primary may reopen itself. A later epoch, a command to follow or a freeze shows that there may be a
  // successor, and a copy of this host would write beside the original.
  if (!wasLastPrimary || upstream !== null || frozenOp !== null || mayBeCopy(ctx) || isKnownToBeReplaced(ctx))
    return "not-the-primary";
  // The fence, and the read-only start after it, must finish before a promotion can begin.
  if (phase.kind !== "closed" || phase.running !== null) return "server-not-ready";
  // The coordinator orders a fence in order to replace the primary, so a successor may be open. A diverged or damaged
  // data directory must not become the primary's either.
  if (releaseCause === "commanded" || durable.wroteOutsideReign || hasNoUsableData(ctx)) return "not-the-primary";
  // Every poll lists these epochs, and the coordinator would refuse a poll with more.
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
 * Whether the coordinator's voucher shows a later epoch, or lists this member as excluded. A shunned old primary gets
 * no command of its successor's epoch, so `epochSeen` would not reveal that.
 */
function isKnownToBeReplaced({ durable: { mac, attempted, host } }: StepContext): boolean {
  const voucher = parseStoredVoucher(mac);
  return voucher !== null && (voucher.epoch > attempted || voucher.aside.some(({ member }) => member === host));
}

/** The time until the order is decided; null if there is no order, or its promotion is running. */
export function msUntilContinueDecision({ live, phase }: MemberState, clocks: Clocks): number | null {
  if (!live.continuing || phase.kind === "opening") return null;
  return Math.max(0, RESPONSE_TIMEOUT_MS - largestElapsedMs(live.continuing.since, clocks));
}

/**
 * Decides the order once the other members have had time to respond. If the server had to be promoted, the operator
 * gets the response when that has ended.
 */
export function advanceContinuing(ctx: StepContext): void {
  const { continuing } = ctx.live;
  if (!continuing || msUntilContinueDecision(ctx, ctx.clocks) !== 0) return;
  const { epoch, since } = continuing;
  const isOpen = ctx.phase.kind === "open";
  // This order has already started a promotion, so only its outcome is left to report.
  if (ctx.live.reopenedAt !== null && ctx.live.reopenedAt.monoMs > since.monoMs)
    return isOpen ? reportContinued(ctx, epoch, true) : refuse(ctx, "promotion-failed");
  // The checks are repeated, because the lease may have expired during the wait. The promises were then requested for
  // an epoch that is over.
  const blocker = !isOpen && epoch === ctx.durable.attempted ? "server-not-ready" : findBlocker(ctx);
  if (blocker !== null) return refuse(ctx, blocker);
  const missing = listOtherElectors(ctx).filter((name) => !continuing.promised.includes(name));
  // A member that has neither promised nor been waived could be promoted, and would be a second writer.
  if (!missing.every((name) => continuing.without.includes(name))) return refuse(ctx, "promise-missing", missing);
  if (!isOpen && !openLocalEpoch(ctx, continuing)) return refuse(ctx, "server-not-ready");
  setDurable(ctx, { waived: missing.length > 0 ? missing : undefined });
  ctx.events.push({ kind: "continued", epoch, without: missing });
  if (isOpen) reportContinued(ctx, epoch, false);
}

/**
 * Starts a new epoch without the coordinator, with the members' promises as its lease. Returns whether the opening has
 * begun.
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

/** How long promises for a local epoch must bind: as long as a coordinator would wait for its lease to expire. */
function computeLocalBindsMs({ live: { fenceMs } }: StepContext): number {
  return expiryWaitMs({ ttlMs: DEFAULT_SETTINGS.ttlMs, fenceMs }, DEFAULT_SETTINGS);
}

/** Counts a promise towards the pending order. A waived member that promises is reachable again, so its waiver ends. */
export function recordPromiseForContinue(
  ctx: StepContext,
  { by, epoch, sent }: Extract<MemberEvent, { kind: "promised" }>,
): void {
  const { continuing } = ctx.live;
  // A response to a request from before the order does not count. That promise could end before a lease that counts
  // from `since`.
  if (continuing?.epoch === epoch && sent.monoMs >= continuing.since.monoMs)
    ctx.live = { ...ctx.live, continuing: { ...continuing, promised: [...continuing.promised, by] } };
  if (epoch === ctx.durable.attempted) endWaiver(ctx, [by]);
}

/**
 * A member that knows of a successor proves the operator wrong. The order is refused and the member's waiver ends,
 * because otherwise two servers would write.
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
 * Handles a reply from a coordinator that decides. It refuses a pending order, and ends local epochs and waivers once
 * the coordinator knows of them.
 */
export function endContinuing(ctx: StepContext, sent: Clocks, { lease }: Reply): void {
  const { continuing, reopenedAt } = ctx.live;
  if (continuing && ctx.phase.kind !== "opening") refuse(ctx, "coordinator-answers");
  // The poll was sent before the local epoch began, so the coordinator has not heard of that epoch yet.
  if (reopenedAt !== null && sent.monoMs <= reopenedAt.monoMs) return;
  if (ctx.durable.localReigns) setDurable(ctx, { localReigns: undefined });
  // A lease comes with an electorate that already takes the waivers into account, and a closed member needs no
  // promises.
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
  const commitsWait =
    syncSet.members.filter((stream) => !without.some((name) => isMemberStream(stream, name))).length < syncSet.k;
  ctx.live = { ...ctx.live, continuing: null };
  ctx.effects.push({ kind: "answer-continue", answer: { ok: true, epoch, without, isReopened, commitsWait } });
}

function refuse(ctx: StepContext, code: ContinueRefusal, members: MemberName[] = []): void {
  ctx.live = { ...ctx.live, continuing: null };
  ctx.effects.push({ kind: "answer-continue", answer: { ok: false, code, members } });
}
