/**
 * `rex agent continue`. When the coordinator and a member are both gone, a primary cannot know that this member is not being
 * promoted. An operator can: that word stands for the member's promise, and all other members must still give theirs.
 *
 * A primary that has stopped already has released its epoch. It starts the next one by itself, and reports that to the coordinator.
 * Spec: ALONE-9
 */
import { type Clocks, largestElapsedMs } from "../../domain/clocks.ts";
import type { ContinueRefusal } from "../../domain/continuing.ts";
import { isInRecovery, MAX_LOCAL_REIGNS, type Reply } from "../../domain/messages.ts";
import type { MemberName } from "../../domain/names.ts";
import { hasReached, withoutOwn } from "../../domain/position.ts";
import { DEFAULT_SETTINGS, expiryWaitMs } from "../../domain/settings.ts";
import { isStreamOf } from "../../domain/successor.ts";
import { voucherIn } from "../../domain/voucher.ts";
import { beginOpening } from "./commands.ts";
import { isUseless, mayBeCopy, setDurable, type StepContext } from "./context.ts";
import { mayOpenWith } from "./lease-firewall.ts";
import { remainingMs } from "./lease.ts";
import { othersOf, requestPromises } from "./promises.ts";
import type { Continuing, MemberEvent, MemberState, PromiseRefusal } from "./state.ts";
import { isSynced } from "./sync.ts";

/** How long the other members are waited for. One that knows of a successor must have the time to say so. */
const ASK_TIMEOUT_MS = 2_500;
/** The coordinator may have given out the next timeline numbers, unknown to this member. Spec: OPEN-9 */
const TIMELINE_STEP = 5;
const OF_A_SUCCESSOR: ReadonlySet<string> = new Set<PromiseRefusal>([
  "epoch-superseded",
  "promotion-under-way",
  "frozen-for-a-successor",
]);

/** Takes the operator's order, and asks the other members. */
export function beginContinuing(ctx: StepContext, without: MemberName[]): void {
  const { durable, phase, clocks } = ctx;
  const obstacle = obstacleOf(ctx);
  if (obstacle !== null) return refuse(ctx, obstacle);
  if (without.some((name) => !othersOf(ctx).includes(name))) return refuse(ctx, "unknown-member", othersOf(ctx));
  const epoch = phase.kind === "open" ? phase.epoch : durable.attempted + 1;
  ctx.live = { ...ctx.live, continuing: { without, epoch, since: clocks, promised: [] } };
  requestPromises(ctx, { epoch, bindsMs: phase.kind === "open" ? durable.promiseBindsMs : localBindsMs(ctx) });
}

function obstacleOf(ctx: StepContext): ContinueRefusal | null {
  const { durable, live, phase } = ctx;
  if (durable.policy === "maintenance") return "in-maintenance";
  if (phase.kind === "open") return null;
  const { attempted, epochSeen, ownEpoch, upstream, frozenOp, promise, releaseCause } = durable;
  const isLast =
    attempted > 0 && epochSeen === attempted && ownEpoch === attempted && (promise?.epoch ?? 0) < attempted;
  if (!isLast || upstream !== null || frozenOp !== null || mayBeCopy(ctx) || isKnownToBeReplaced(ctx))
    return "not-the-primary";
  if (phase.kind !== "closed" || phase.running !== null) return "server-not-ready";
  if (releaseCause === "commanded" || durable.wroteOutsideReign || isUseless(ctx)) return "not-the-primary";
  if ((durable.localReigns?.length ?? 0) >= MAX_LOCAL_REIGNS) return "too-many-epochs";
  // Spec: SYNC-3
  const isSettled = durable.syncSet.version === 0 || isSynced(ctx);
  const { report, position, isWhole } = live.view;
  if (!isInRecovery(report) || !position || !isWhole || !isSettled) return "server-not-ready";
  // Spec: ID-14
  return durable.furthest === null || hasReached(position, durable.furthest) ? null : "not-the-primary";
}

/** A former primary that is shunned gets no command of its successor's epoch. Its voucher names that epoch. */
function isKnownToBeReplaced({ durable: { mac, attempted, host } }: StepContext): boolean {
  const voucher = voucherIn(mac);
  return voucher !== null && (voucher.epoch > attempted || voucher.aside.some(({ member }) => member === host));
}

/** How long until the order is decided; null if none waits for that. */
export function untilContinuingMs({ live, phase }: MemberState, clocks: Clocks): number | null {
  if (!live.continuing || phase.kind === "opening") return null;
  return Math.max(0, ASK_TIMEOUT_MS - largestElapsedMs(live.continuing.since, clocks));
}

/** Decides the order when the members have had their time, and answers it when the server is open. */
export function advanceContinuing(ctx: StepContext): void {
  const { continuing } = ctx.live;
  if (!continuing || untilContinuingMs(ctx, ctx.clocks) !== 0) return;
  const { epoch, since } = continuing;
  const isOpen = ctx.phase.kind === "open";
  if (ctx.live.reopened !== null && ctx.live.reopened.monoMs > since.monoMs)
    return isOpen ? succeed(ctx, epoch, true) : refuse(ctx, "promotion-failed");
  // The right to write may have ended meanwhile.
  const obstacle = !isOpen && epoch === ctx.durable.attempted ? "server-not-ready" : obstacleOf(ctx);
  if (obstacle !== null) return refuse(ctx, obstacle);
  const missing = othersOf(ctx).filter((name) => !continuing.promised.includes(name));
  if (!missing.every((name) => continuing.without.includes(name))) return refuse(ctx, "promise-missing", missing);
  if (!isOpen && !reopen(ctx, continuing)) return refuse(ctx, "server-not-ready");
  setDurable(ctx, { waived: missing.length > 0 ? missing : undefined });
  ctx.events.push({ kind: "continued", epoch, without: missing });
  if (isOpen) succeed(ctx, epoch, false);
}

/** The members' promises are the lease of the new epoch. Returns whether the opening has begun. */
function reopen(ctx: StepContext, { epoch, since }: Continuing): boolean {
  const { bootId, leaseFirewall, view } = ctx.live;
  const { ttlMs, promoteMs } = DEFAULT_SETTINGS;
  const lease = { epoch, ttlMs, base: since, bootId, hasLeaseDoor: leaseFirewall.isAble };
  if (!view.position || remainingMs(lease, bootId, ctx.clocks) <= 0 || !mayOpenWith(ctx, lease)) return false;
  const { localReigns = [] } = ctx.durable;
  const taken = [view.position.timeline, view.health.archivedTimeline ?? 0, localReigns.at(-1)?.timeline ?? 0];
  const timeline = Math.max(...taken) + TIMELINE_STEP;
  const reign = { epoch, timeline, fork: withoutOwn(view.position) };
  setDurable(ctx, { epochSeen: epoch, localReigns: [...localReigns, reign], promiseBindsMs: localBindsMs(ctx) });
  ctx.live = { ...ctx.live, reopened: ctx.clocks };
  beginOpening(ctx, { kind: "promote", timeline, deadlineMs: promoteMs }, lease, null);
  return true;
}

function localBindsMs({ live: { fenceMs } }: StepContext): number {
  return expiryWaitMs({ ttlMs: DEFAULT_SETTINGS.ttlMs, fenceMs }, DEFAULT_SETTINGS);
}

/** A waived member that promises is back, and is needed again. */
export function notePromised(ctx: StepContext, { by, epoch, sent }: Extract<MemberEvent, { kind: "promised" }>): void {
  const { continuing } = ctx.live;
  if (continuing?.epoch === epoch && sent.monoMs >= continuing.since.monoMs)
    ctx.live = { ...ctx.live, continuing: { ...continuing, promised: [...continuing.promised, by] } };
  if (epoch === ctx.durable.attempted) endWaiver(ctx, [by]);
}

/** A member that knows of a successor disproves the operator's word. */
export function noteRefusal(
  ctx: StepContext,
  { by, epoch, refusal }: Extract<MemberEvent, { kind: "not-promised" }>,
): void {
  if (!OF_A_SUCCESSOR.has(refusal)) return;
  if (ctx.live.continuing?.epoch === epoch && ctx.phase.kind !== "opening") refuse(ctx, "reign-superseded", [by]);
  if (epoch === ctx.durable.attempted) endWaiver(ctx, [by]);
}

/** A coordinator decides again. With a lease comes an electorate that it has made in the knowledge of the waiver. */
export function endContinuing(ctx: StepContext, sent: Clocks, { lease }: Reply): void {
  const { continuing, reopened } = ctx.live;
  if (continuing && ctx.phase.kind !== "opening") refuse(ctx, "coordinator-answers");
  if (reopened !== null && sent.monoMs <= reopened.monoMs) return;
  if (ctx.durable.localReigns) setDurable(ctx, { localReigns: undefined });
  if (lease || ctx.phase.kind === "closed") endWaiver(ctx, ctx.durable.waived ?? []);
}

function endWaiver(ctx: StepContext, of: MemberName[]): void {
  const { waived = [] } = ctx.durable;
  const left = waived.filter((name) => !of.includes(name));
  if (left.length === waived.length) return;
  setDurable(ctx, { waived: left.length > 0 ? left : undefined });
  ctx.events.push({ kind: "waiver-ended", of });
}

function succeed(ctx: StepContext, epoch: number, isReopened: boolean): void {
  const { waived: without = [], syncSet } = ctx.durable;
  const commitsWait =
    syncSet.members.filter((stream) => !without.some((name) => isStreamOf(stream, name))).length < syncSet.k;
  ctx.live = { ...ctx.live, continuing: null };
  ctx.effects.push({ kind: "answer-continue", answer: { ok: true, epoch, without, isReopened, commitsWait } });
}

function refuse(ctx: StepContext, code: ContinueRefusal, members: MemberName[] = []): void {
  ctx.live = { ...ctx.live, continuing: null };
  ctx.effects.push({ kind: "answer-continue", answer: { ok: false, code, members } });
}
