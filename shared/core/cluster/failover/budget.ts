/**
 * The budget slows down repeated failovers. Each one beyond it is held back, longer every time. Meanwhile the last
 * primary's server is started, and opened again if it comes up. The budget delays failovers, and prevents none.
 */
import type { ClusterState, PhaseOf } from "../state.ts";
import type { StepContext } from "../context.ts";
import { CONSEQUENCES } from "./causes.ts";

const FIRST_PAUSE_MS = 1_000;
const LAST_PAUSE_MS = 60_000;

type Electing = Pick<PhaseOf<"collecting">, "cause" | "byOperator">;

/**
 * How long this failover waits before any member but the last primary can be elected; 0 within the budget.
 * Spec: CHOOSE-7
 */
export function heldBackMs(state: ClusterState, phase: Electing): number {
  const excess = recentFailovers(state).length - state.durable.settings.budget;
  return isBudgeted(phase) && excess >= 0 ? Math.min(LAST_PAUSE_MS, FIRST_PAUSE_MS * 2 ** excess) : 0;
}

/** Counts a failover whose winner is chosen. Spec: CHOOSE-7 */
export function countFailover(ctx: StepContext, phase: Electing): void {
  if (!isBudgeted(phase)) return;
  ctx.durable = { ...ctx.durable, failoversWallMs: [...recentFailovers(ctx), ctx.live.wallMs] };
}

/** The automatic failovers inside the budget's window. */
function recentFailovers({ durable, live }: ClusterState): number[] {
  return durable.failoversWallMs.filter((then) => live.wallMs - then < durable.settings.budgetWindowMs);
}

function isBudgeted({ cause, byOperator }: Electing): boolean {
  return !byOperator && CONSEQUENCES[cause].isBudgeted;
}
