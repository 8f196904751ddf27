/** A failover that cannot finish leaves the dataservice without a primary and says why. It never ends in a half state. */
import { isSetByOperator } from "../../../domain/datasource.ts";
import type { MemberName } from "../../../domain/names.ts";
import type { AbortCode } from "../state/events.ts";
import type { PhaseOf } from "../state/state.ts";
import { type StepContext, emit, endOperation, endPlan, member, setPhase, setState } from "../state/context.ts";

/** Gives the election up, and moves to the phase `vacant` with the reason. Spec: STATE-5 */
export function abortElection(
  ctx: StepContext,
  phase: PhaseOf<"collecting">,
  why: AbortCode,
  members: MemberName[],
): void {
  const { op, epoch, deposed, proof, cause } = phase;
  // An earlier attempt may have counted the old primary's server as writable, because it gave no clear answer. If the
  // replicas are still asking it again, `upstream-writable` stays the reason, whatever has ended this attempt.
  const unanswered = phase.inquiry.kind === "asking" ? phase.unanswered : undefined;
  const code = unanswered ? "upstream-writable" : why;
  emit(ctx, { kind: "failover-aborted", op, deposed, code, members }, op);
  // A member that is only waiting for its next attempt must stay electable.
  const isRetried = code === "promotion-failed" && members.includes(deposed);
  if (code !== "not-automatic" && !isRetried && shouldShunOldPrimary(ctx, deposed))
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
 * Whether the old primary becomes SHUNNED. It does not in MAINTENANCE, or if an operator has set its state. In MANUAL,
 * a primary that has only lost its lease also keeps its state and reason, so that it can still be reopened.
 * Spec: STATE-5
 */
function shouldShunOldPrimary(ctx: StepContext, deposed: MemberName): boolean {
  const { reason } = member(ctx, deposed);
  const { policy } = ctx.durable;
  if (isSetByOperator(reason) || policy === "maintenance") return false;
  // The reason `log-lost` tells the operator more about the fix than `failover-aborted` would.
  if (reason.kind === "log-lost") return false;
  return policy === "automatic" || reason.kind !== "failsafe-shun";
}
