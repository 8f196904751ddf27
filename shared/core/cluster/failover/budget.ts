/**
 * The failover budget slows down repeated failovers. Each failover beyond the budget is delayed, twice as long as the
 * one before. Meanwhile the old primary's server is started, and is reopened if it comes up. The budget prevents no
 * failover. It can use wall time, because no guarantee depends on it. Spec: CHOOSE-7
 */
import type { MemberName } from "../../../domain/names.ts";
import type { ClusterState, PhaseOf } from "../state/state.ts";
import type { StepContext } from "../state/context.ts";
import { isStoppedByHost } from "../members/datasources.ts";
import type { FailoverCause } from "../state/events.ts";
import { CONSEQUENCES } from "./causes.ts";
import { isOldPrimaryAwaited } from "./outage.ts";

const MIN_DELAY_MS = 1_000;
const MAX_DELAY_MS = 60_000;

type BudgetedElection = Pick<PhaseOf<"collecting">, "cause" | "byOperator"> & { epoch?: number };

/**
 * How long this failover is delayed before any member but the old primary can be elected. Returns 0 within the budget.
 * Spec: CHOOSE-7
 */
export function budgetDelayMs(state: ClusterState, phase: BudgetedElection): number {
  const excess = recentFailovers(state).length - state.durable.settings.budget;
  return isBudgeted(state, phase) && excess >= 0 ? Math.min(MAX_DELAY_MS, MIN_DELAY_MS * 2 ** excess) : 0;
}

/** Counts a failover against the budget. Called once its winner is chosen. Spec: CHOOSE-7 */
export function countFailover(ctx: StepContext, phase: PhaseOf<"collecting">): void {
  // If the old primary has returned after all members were down, no other member has taken over, so nothing is counted.
  if (!isBudgeted(ctx, phase) || isOldPrimaryAwaited(ctx, phase)) return;
  ctx.durable = { ...ctx.durable, failoversWallMs: [...recentFailovers(ctx), ctx.live.wallMs] };
}

/**
 * Records that a reign was ended on purpose, so that no election of its successor counts against the budget. The
 * election's cause is not enough to tell: if all members are stopped, the first election finds nobody, and later ones
 * have the cause `retry`. Spec: CHOOSE-7
 */
export function recordOrderlyEnd(
  ctx: StepContext,
  { epoch, primary }: { epoch: number; primary: MemberName },
  cause: FailoverCause,
): void {
  if (!CONSEQUENCES[cause].isBudgeted || isStoppedByHost(ctx, primary))
    ctx.durable = { ...ctx.durable, orderlyEndOf: epoch };
}

/** Returns the wall times of the automatic failovers within `budgetWindowMs`. */
function recentFailovers({ durable, live }: ClusterState): number[] {
  return durable.failoversWallMs.filter((then) => live.wallMs - then < durable.settings.budgetWindowMs);
}

function isBudgeted({ durable }: ClusterState, { cause, byOperator, epoch }: BudgetedElection): boolean {
  const wasOrderly = epoch !== undefined && epoch === durable.orderlyEndOf;
  // The election after a failed promotion belongs to the same failover, which was counted already. Spec: DEFECT-6
  const isRepeated = durable.reigns.some((reign) => reign.epoch === epoch && reign.failure !== undefined);
  return !wasOrderly && !isRepeated && !byOperator && CONSEQUENCES[cause].isBudgeted;
}
