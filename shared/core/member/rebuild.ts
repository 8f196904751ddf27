/** What a rebuild of the data directory means for a member: when its data counts as damaged, and when as whole again. */
import type { TaskCode } from "../../domain/task-codes.ts";
import { type StepContext, setDurable } from "./context.ts";
import type { MemberEvent, MemberState } from "./state.ts";

type Outcome = Extract<MemberEvent, { kind: "finished" }>["outcome"];

/** With these codes the engine says that it has left the data directory as it was. */
const UNTOUCHED: ReadonlySet<string> = new Set<TaskCode>([
  "rebuild-not-allowed",
  "log-not-kept",
  "rewind-not-possible",
  "clone-failed",
  "called-off",
]);

/**
 * The engine is about to put other data into the data directory. Until the rebuild has succeeded it counts as damaged,
 * also after a restart of the agent. A copy that was still being made beside it leaves the member's own data as good as
 * before.
 * Spec: RECOVER-2
 */
export function recordReplacing(ctx: StepContext, taskId: number): void {
  if (isUnderWay(ctx, taskId) && !ctx.durable.isDamaged) setDurable(ctx, { isDamaged: true });
}

/** Why the engine may not do that, for people; null if it may, because the event was stored. */
export function whyNotReplace(state: MemberState, taskId: number): string | null {
  if (!isUnderWay(state, taskId)) return "the server is being fenced";
  return state.durable.isDamaged ? null : "the agent cannot store its state";
}

function isUnderWay({ phase }: Pick<MemberState, "phase">, taskId: number): boolean {
  return phase.kind === "closed" && phase.running?.id === taskId;
}

/**
 * A rebuilt data directory holds nothing of this member's own, and its earlier acknowledgements count no more.
 * Spec: RECOVER-2, RECOVER-3
 */
export function finishRebuild(ctx: StepContext, outcome: Outcome): void {
  if (outcome.ok) {
    const incarnation = outcome.value ?? ctx.durable.incarnation;
    return setDurable(ctx, {
      isDamaged: false,
      incarnation,
      furthest: null,
      ownEpoch: 0,
      wroteOutsideReign: false,
      frozenOp: null,
      frozenEpoch: null,
      upstream: null,
    });
  }
  const isDamaged = !UNTOUCHED.has(outcome.code) || ctx.live.wasDamaged;
  if (isDamaged !== ctx.durable.isDamaged) setDurable(ctx, { isDamaged });
}
