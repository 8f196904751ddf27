/** The state of a member whose reign has ended. */
import { isSetByOperator } from "../../../domain/datasource.ts";
import type { MemberName } from "../../../domain/names.ts";
import { AGENT_GONE, CONSEQUENCES, EXCLUSIONS } from "./causes.ts";
import type { FailoverCause } from "../events.ts";
import type { EndProof } from "../state.ts";
import { type StepContext, member, setState } from "../context.ts";

/** Spec: STATE-1 */
export function markOldPrimary(work: StepContext, primary: MemberName, cause: FailoverCause, proof: EndProof): void {
  const { reason } = member(work, primary);
  if (isSetByOperator(reason)) return;
  const { leaves } = CONSEQUENCES[cause];
  if (leaves === null) markFailedUnlessMaintenance(work, primary, { cause, proof });
  else setState(work, primary, leaves.state, leaves.reason);
}

/** Gives a member the state that an operator asked for. */
export function excludeMember(work: StepContext, name: MemberName, cause: keyof typeof EXCLUSIONS): void {
  const { state, reason } = EXCLUSIONS[cause];
  setState(work, name, state, reason);
}

/** Marks a primary that failed by itself. In MAINTENANCE that changes no state. Spec: POLICY-1 */
export function markFailedUnlessMaintenance(
  work: StepContext,
  primary: MemberName,
  by: { cause: FailoverCause; proof: EndProof },
): void {
  if (work.durable.policy !== "maintenance") markFailed(work, primary, by);
}

export function markFailed(
  work: StepContext,
  primary: MemberName,
  by: { cause: FailoverCause; proof: EndProof },
): void {
  const { failsAs } = CONSEQUENCES[by.cause];
  // Its server reported nothing: it is the agent that is gone.
  const { state, reason } = by.proof === "expired" && failsAs.state === "failed" ? AGENT_GONE : failsAs;
  setState(work, primary, state, reason);
}
