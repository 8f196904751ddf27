/** Tracks whether the data directory counts as damaged during and after a rebuild. */
import type { TaskCode } from "../../domain/task-codes.ts";
import { type StepContext, setDurable } from "./context.ts";
import type { MemberEvent, MemberState } from "./state.ts";

type Outcome = Extract<MemberEvent, { kind: "finished" }>["outcome"];

/** The error codes with which the engine guarantees that it has left the data directory unchanged. */
const UNTOUCHED: ReadonlySet<string> = new Set<TaskCode>([
  "rebuild-not-allowed",
  "log-not-kept",
  "rewind-not-possible",
  "clone-failed",
  "called-off",
]);

/**
 * Marks the data directory as damaged just before the engine replaces its content. The mark is durable and stays until
 * the rebuild succeeds, so a half-replaced directory is never promoted after a crash. It is not set earlier, because
 * the member's own data is intact while a copy is still being made next to it. Spec: RECOVER-2
 */
export function recordReplacing(ctx: StepContext, taskId: number): void {
  if (isRunning(ctx, taskId) && !ctx.durable.isDamaged) setDurable(ctx, { isDamaged: true });
}

/**
 * Returns why the engine may not replace the data, as text for people. Returns null if it may: the task is still
 * running, and `isDamaged` is stored.
 */
export function findReplaceBlocker(state: MemberState, taskId: number): string | null {
  if (!isRunning(state, taskId)) return "the server is being fenced";
  return state.durable.isDamaged ? null : "the agent cannot store its state";
}

function isRunning({ phase }: Pick<MemberState, "phase">, taskId: number): boolean {
  return phase.kind === "closed" && phase.running?.id === taskId;
}

/**
 * Handles the end of a rebuild. After a success the data directory holds none of this member's own writes. It gets a
 * new id (`incarnation`), so that the commits which it acknowledged earlier no longer count as stored here. After a
 * failure it stays damaged, unless the failure's code says that nothing was touched. Spec: RECOVER-2, RECOVER-3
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
  // After a failure with a code outside `UNTOUCHED`, the directory may be half replaced. An unchanged directory is
  // still damaged if it was before, or if its data was deleted to make room for the copy.
  const hasDiscarded = ctx.live.isDiscarding === true && ctx.durable.isDamaged;
  const isDamaged = !UNTOUCHED.has(outcome.code) || ctx.live.wasDamaged || hasDiscarded;
  if (isDamaged !== ctx.durable.isDamaged) setDurable(ctx, { isDamaged });
}
