/** The state of a member whose reign has ended. */
import { isSetByOperator } from "../../../domain/datasource.ts";
import type { MemberName } from "../../../domain/names.ts";
import { AGENT_GONE, CONSEQUENCES, EXCLUSIONS } from "./causes.ts";
import type { FailoverCause } from "../state/events.ts";
import type { EndProof } from "../state/state.ts";
import { type StepContext, member, setState } from "../state/context.ts";

/** Gives the old primary the state that follows from the cause, unless an operator has set its state. Spec: STATE-1 */
export function markOldPrimary(ctx: StepContext, primary: MemberName, cause: FailoverCause, proof: EndProof): void {
  const { reason } = member(ctx, primary);
  if (isSetByOperator(reason)) return;
  const { oldPrimaryState } = CONSEQUENCES[cause];
  if (oldPrimaryState === null) markFailedUnlessMaintenance(ctx, primary, { cause, proof });
  else setState(ctx, primary, oldPrimaryState.state, oldPrimaryState.reason);
}

/** Gives a member the state that an operator asked for. */
export function excludeMember(ctx: StepContext, name: MemberName, cause: keyof typeof EXCLUSIONS): void {
  const { state, reason } = EXCLUSIONS[cause];
  setState(ctx, name, state, reason);
}

/** Marks a primary that has failed. In MAINTENANCE no state changes, because an operator is at work. Spec: POLICY-1 */
export function markFailedUnlessMaintenance(
  ctx: StepContext,
  primary: MemberName,
  by: { cause: FailoverCause; proof: EndProof },
): void {
  if (ctx.durable.policy !== "maintenance") markFailed(ctx, primary, by);
}

export function markFailed(ctx: StepContext, primary: MemberName, by: { cause: FailoverCause; proof: EndProof }): void {
  const { failsAs } = CONSEQUENCES[by.cause];
  // After `expired` nothing is known about the server, so the reason names the silent agent.
  const { state, reason } = by.proof === "expired" && failsAs.state === "failed" ? AGENT_GONE : failsAs;
  const isLeaseLost =
    reason.kind === "dataserver-stopped" &&
    by.proof === "released" &&
    ctx.live.hosts[primary]?.poll.releaseCause === "lease-lost";
  setState(ctx, primary, state, reason, isLeaseLost ? { isLeaseLost } : {});
}
