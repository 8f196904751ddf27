/** A failover that cannot finish leaves the dataservice without a primary and says why. It never ends in a half state. */
import { isSetByOperator } from "../../../domain/datasource.ts";
import type { MemberName } from "../../../domain/names.ts";
import type { AbortCode } from "../events.ts";
import type { PhaseOf } from "../state.ts";
import { type StepContext, emit, endOperation, endPlan, member, setPhase, setState } from "../context.ts";

/** Spec: STATE-5 */
export function abort(ctx: StepContext, phase: PhaseOf<"collecting">, why: AbortCode, members: MemberName[]): void {
  const { op, epoch, deposed, proof, cause } = phase;
  // Whatever else ends a second question, the first answer stands.
  const unanswered = phase.inquiry.kind === "asking" ? phase.unanswered : undefined;
  const code = unanswered ? "upstream-writable" : why;
  emit(ctx, { kind: "failover-aborted", op, deposed, code, members }, op);
  if (code !== "not-automatic" && isMarkedByAbort(ctx, deposed))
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

/** An operator's decision stands. Outside AUTOMATIC the return of a primary that lost its lease is still awaited. */
function isMarkedByAbort(ctx: StepContext, deposed: MemberName): boolean {
  const { reason } = member(ctx, deposed);
  const { policy } = ctx.durable;
  if (isSetByOperator(reason) || policy === "maintenance") return false;
  // `log-lost` says more about the remedy.
  if (reason.kind === "log-lost") return false;
  return policy === "automatic" || reason.kind !== "failsafe-shun";
}
