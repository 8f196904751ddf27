/**
 * `rex agent continue`: writing without the coordinator and without some members.
 *
 * If the coordinator and a member are both unreachable, a primary cannot know that this member is not being promoted.
 * An operator can know it, and excuses that member from promising (a "waiver"). All other members must still give their
 * promises. A primary that has already stopped writing starts a local epoch (local-epoch.ts). Spec: ALONE-9
 */
import { type Clocks, largestElapsedMs } from "../../domain/clocks.ts";
import type { ContinueRefusal } from "../../domain/continuing.ts";
import type { Reply } from "../../domain/messages.ts";
import type { MemberName } from "../../domain/names.ts";
import { setDurable, type StepContext } from "./context.ts";
import { addToJournal } from "./journal.ts";
import {
  type AnswerEvent,
  beginRound,
  compareLog,
  findLocalEpochBlocker,
  hasReportedLocalEpochs,
  listOtherMembers,
  listUncompared,
  openLocalEpoch,
  ROUND_MS,
  withAnswer,
} from "./local-epoch.ts";
import { isShortOfReplicas, msUntilRelease } from "./lowered-sync.ts";
import { listOtherElectors, requestPromises } from "./promises.ts";
import type { ContinueOrder, MemberState, PromiseRefusal, PromiseRound } from "./state.ts";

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
  const blocker = findBlocker(ctx);
  if (blocker !== null) return refuse(ctx, blocker);
  if (without.some((name) => !listOtherMembers(ctx).includes(name)))
    return refuse(ctx, "unknown-member", listOtherElectors(ctx));
  const round = ctx.phase.kind === "open" ? beginRoundInReign(ctx, ctx.phase.epoch) : beginRound(ctx, "continue");
  ctx.live = { ...ctx.live, continuing: { ...round, without } };
}

function beginRoundInReign(ctx: StepContext, epoch: number): PromiseRound {
  requestPromises(ctx, { epoch, bindsMs: ctx.durable.promiseBindsMs });
  return { epoch, since: ctx.clocks, purpose: undefined, answers: {} };
}

/** Returns why this member cannot continue as the primary, or null if it can. */
function findBlocker(ctx: StepContext): ContinueRefusal | null {
  // In MAINTENANCE the lease does not expire, and servers are left to the operator.
  if (ctx.durable.policy === "maintenance") return "in-maintenance";
  return ctx.phase.kind === "open" ? null : findLocalEpochBlocker(ctx);
}

/** The time until a pending `rex agent continue` is decided. Null if there is none, or its promotion is running. */
export function msUntilContinueDecision({ live, phase }: MemberState, clocks: Clocks): number | null {
  if (!live.continuing || phase.kind === "opening") return null;
  return Math.max(0, ROUND_MS - largestElapsedMs(live.continuing.since, clocks));
}

/**
 * Decides a pending `rex agent continue`, once the other members have had time to respond. If the server has to be
 * promoted, the operator gets the response when the promotion has ended.
 */
export function advanceContinuing(ctx: StepContext): void {
  const { continuing } = ctx.live;
  if (!continuing || msUntilContinueDecision(ctx, ctx.clocks) !== 0) return;
  const { epoch, since, answers } = continuing;
  const isOpen = ctx.phase.kind === "open";
  // This `rex agent continue` has already started a promotion, so only its outcome is left to report.
  if (ctx.live.reopenedAt !== null && ctx.live.reopenedAt.monoMs > since.monoMs)
    return isOpen ? reportContinued(ctx, continuing, true) : refuse(ctx, "promotion-failed");
  // No waiver covers this: the operator has vouched that a member is down, and it has answered. Spec: ALONE-12
  const ahead = listOtherMembers(ctx).filter((name) => compareLog(ctx, answers[name]?.log) === "ahead");
  if (!isOpen && ahead.length > 0) return refuse(ctx, "member-has-more", ahead);
  // The checks are repeated, because the lease may have expired during the wait. The promises were then requested for
  // an epoch that is over.
  const blocker = !isOpen && epoch === ctx.durable.attempted ? "server-not-ready" : findBlocker(ctx);
  if (blocker !== null) return refuse(ctx, blocker);
  const isMissing = (name: MemberName): boolean => !answers[name] || answers[name].refusal !== undefined;
  const missing = listOtherElectors(ctx).filter(isMissing);
  // A member that has not promised, and that the operator has not excused, could be promoted and become a second
  // writer.
  if (!missing.every((name) => continuing.without.includes(name))) return refuse(ctx, "promise-missing", missing);
  const uncompared = isOpen ? [] : listUncompared(ctx, continuing);
  if (!isOpen && !openLocalEpoch(ctx, continuing)) return refuse(ctx, "server-not-ready");
  ctx.live = { ...ctx.live, continuing: { ...continuing, uncompared } };
  // A local epoch needs all members. Those that could not be elected before it need not be named.
  const without = listOtherElectors(ctx).filter(isMissing);
  setDurable(ctx, { waived: without.length > 0 ? without : undefined });
  ctx.events.push({ kind: "continued", epoch, without });
  addToJournal(ctx, { kind: "continued", epoch, without });
  if (isOpen) reportContinued(ctx, continuing, false);
}

/**
 * Handles a member's response. If it was excused from promising and has promised, it is reachable again, so its promise
 * is required again. If it knows of a successor, the operator was wrong, and two servers would write. So a pending
 * `rex agent continue` fails, and that member is no longer excused either.
 */
export function recordAnswerForContinue(ctx: StepContext, event: AnswerEvent): void {
  const { continuing } = ctx.live;
  const knowsSuccessor = event.kind === "not-promised" && SUCCESSOR_REFUSALS.has(event.refusal);
  if (continuing) ctx.live = { ...ctx.live, continuing: withAnswer(continuing, event) };
  if (knowsSuccessor && continuing?.epoch === event.epoch && ctx.phase.kind !== "opening")
    refuse(ctx, "reign-superseded", [event.by]);
  if (event.epoch === ctx.durable.attempted && (knowsSuccessor || event.kind === "promised"))
    endWaiver(ctx, [event.by]);
}

/**
 * Handles a reply from the active coordinator. A pending `rex agent continue` is refused. Once the coordinator knows of
 * the epochs started without it, they are dropped from the state, and excused members must promise again.
 */
export function endContinuing(ctx: StepContext, sent: Clocks, { lease }: Reply): void {
  if (ctx.live.continuing && ctx.phase.kind !== "opening") refuse(ctx, "coordinator-answers");
  if (!hasReportedLocalEpochs(ctx, sent)) return;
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

function reportContinued(ctx: StepContext, { epoch, uncompared = [] }: ContinueOrder, isReopened: boolean): void {
  const releaseInMs = msUntilRelease(ctx, ctx.clocks);
  const answer = {
    ok: true,
    epoch,
    without: ctx.durable.waived ?? [],
    isReopened,
    commitsWait: isShortOfReplicas(ctx.durable) && releaseInMs !== 0,
    ...(releaseInMs !== null && { releaseInMs: Math.ceil(releaseInMs) }),
    ...(uncompared.length > 0 && { uncompared }),
  } as const;
  ctx.live = { ...ctx.live, continuing: null };
  ctx.effects.push({ kind: "answer-continue", answer });
}

function refuse(ctx: StepContext, code: ContinueRefusal, members: MemberName[] = []): void {
  ctx.live = { ...ctx.live, continuing: null };
  ctx.effects.push({ kind: "answer-continue", answer: { ok: false, code, members } });
}
