/**
 * While the coordinator is silent, the last primary resumes by itself if every other member agrees: it does not hear the
 * coordinator either, knows of no successor, and has no log that this server lacks. Spec: ALONE-11
 *
 * The primary first asks without binding anybody (a trial), and repeats that until all agree. Promises that were given
 * in vain would hold up the failover of a coordinator that returns.
 */
import type { Objection, ResumeBlocker } from "../../domain/agent-status.ts";
import { type Clocks, largestElapsedMs } from "../../domain/clocks.ts";
import { setDurable, type StepContext } from "./context.ts";
import { addToJournal } from "./journal.ts";
import {
  beginRound,
  compareLog,
  findLocalEpochBlocker,
  isOlderCopy,
  listOtherMembers,
  openLocalEpoch,
  ROUND_MS,
} from "./local-epoch.ts";
import { msUntilAlone } from "./silence.ts";
import type { MemberState, PromiseRound } from "./state.ts";
import { MAX_LOCAL_REIGNS } from "../../domain/wire/limits.ts";

/** The other local epochs are left to the operator, so that a crash loop cannot use them all up. */
const MAX_AUTOMATIC_REIGNS = MAX_LOCAL_REIGNS - 3;
/** The least time between the first two local epochs. It doubles with each further one. */
const FIRST_PAUSE_MS = 5_000;

/** Returns why this member does not try to resume, or null if it does once the coordinator has been silent for long enough. */
export function findResumeBlocker(state: MemberState): ResumeBlocker | null {
  const { policy, members = [], localReigns = [] } = state.durable;
  const blocker = findLocalEpochBlocker(state);
  if (blocker !== null) return blocker === "not-the-primary" && isOlderCopy(state) ? "log-lost" : blocker;
  if (state.live.view.hostOrder === "stop") return "server-not-ready";
  // Without another member's word, nothing would show that this host is no old image of a primary that was replaced.
  const isAllowed = policy === "automatic" && members.length > 1 && localReigns.length < MAX_AUTOMATIC_REIGNS;
  return isAllowed ? null : "needs-operator";
}

/** The time until the next round of requests; null if there will be none. */
export function msUntilResumeRound(state: MemberState, clocks: Clocks): number | null {
  const { resuming, reopenedAt, continuing } = state.live;
  if (state.phase.kind !== "closed" || continuing || findResumeBlocker(state) !== null) return null;
  const count = state.durable.localReigns?.length ?? 0;
  const pauseMs = reopenedAt && count > 0 ? FIRST_PAUSE_MS * 2 ** (count - 1) - (clocks.monoMs - reopenedAt.monoMs) : 0;
  const roundMs = resuming ? ROUND_MS - largestElapsedMs(resuming.since, clocks) : 0;
  return Math.max(msUntilAlone(state, clocks), pauseMs, roundMs);
}

export function advanceResuming(ctx: StepContext): void {
  const { resuming } = ctx.live;
  const waitMs = msUntilResumeRound(ctx, ctx.clocks);
  if (waitMs === null || msUntilAlone(ctx, ctx.clocks) > 0) {
    if (resuming) ctx.live = { ...ctx.live, resuming: null };
    return;
  }
  const objections = resuming ? listObjections(ctx, resuming) : [];
  if (resuming?.purpose === "trial" && objections.length === 0) return startRound(ctx, "resume", []);
  if (resuming?.purpose === "resume" && objections.length === 0 && resume(ctx, resuming)) return;
  if (waitMs > 0) return;
  const isNews = objections.length > 0 && JSON.stringify(objections) !== JSON.stringify(resuming?.objections);
  if (isNews) ctx.events.push({ kind: "not-resumed", objections });
  startRound(ctx, "trial", objections);
}

function startRound(ctx: StepContext, purpose: PromiseRound["purpose"], objections: Objection[]): void {
  const round = beginRound(ctx, purpose);
  ctx.live = { ...ctx.live, resuming: { ...round, objections } };
}

function listObjections(state: MemberState, { answers }: PromiseRound): Objection[] {
  return listOtherMembers(state).flatMap((member) => {
    const answer = answers[member];
    if (!answer || answer.refusal !== undefined) return { member, code: answer?.refusal ?? "silent" };
    const comparison = compareLog(state, answer.log);
    if (comparison === "covered") return [];
    return { member, code: comparison === "ahead" ? "member-has-more" : "server-not-ready" };
  });
}

function resume(ctx: StepContext, round: PromiseRound): boolean {
  if (!openLocalEpoch(ctx, round)) return false;
  // Everybody has promised, so nobody needs to be excused any more.
  setDurable(ctx, { waived: undefined });
  ctx.live = { ...ctx.live, resuming: null };
  ctx.events.push({ kind: "resumed", epoch: round.epoch });
  addToJournal(ctx, { kind: "resumed", epoch: round.epoch });
  return true;
}
