/** A failover that cannot finish leaves the dataservice without a primary and says why. It never ends in a half state. */
import { isSetByOperator } from "../../../domain/datasource.ts";
import type { MemberName } from "../../../domain/names.ts";
import type { AbortCode } from "../events.ts";
import type { PhaseOf } from "../state.ts";
import { type StepContext, emit, endOperation, endPlan, member, setPhase, setState } from "../context.ts";

/** Gives the election up, and moves to the phase `vacant` with the reason. Spec: STATE-5 */
export function abortElection(
  ctx: StepContext,
  phase: PhaseOf<"collecting">,
  why: AbortCode,
  members: MemberName[],
): void {
  const { op, epoch, deposed, proof, cause } = phase;
  // If the old primary's server counted as writable and is being asked again, that earlier result stays the reason,
  // whatever has ended this attempt.
  const unanswered = phase.inquiry.kind === "asking" ? phase.unanswered : undefined;
  const code = unanswered ? "upstream-writable" : why;
  emit(ctx, { kind: "failover-aborted", op, deposed, code, members }, op);
  if (code !== "not-automatic" && shouldShunOldPrimary(ctx, deposed))
    setState(ctx, deposed, "shunned", { kind: "failover-aborted" });
  if (ctx.durable.plan) endPlan(ctx, code);
  else endOperation(ctx, code);
  setPhase(ctx, {
    kind: "vacant",
    epoch,
    deposed,
    op,
    proof,
    cause,
    code,
    welcomed: null,
    ...(unanswered && { unanswered }),
  });
}

/**
 * Whether the old primary becomes SHUNNED. A state that an operator has set is kept. Outside AUTOMATIC, a primary that
 * has only lost its lease keeps its reason too, so that it can still be reopened.
 */
function shouldShunOldPrimary(ctx: StepContext, deposed: MemberName): boolean {
  const { reason } = member(ctx, deposed);
  const { policy } = ctx.durable;
  if (isSetByOperator(reason) || policy === "maintenance") return false;
  // The reason `log-lost` tells the operator more about the fix than `failover-aborted` would.
  if (reason.kind === "log-lost") return false;
  return policy === "automatic" || reason.kind !== "failsafe-shun";
}
