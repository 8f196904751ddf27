/** What the policy lets the coordinator decide, and what waits for an operator. */
import type { AbortCode, FailoverCause } from "../state/events.ts";
import type { ClusterState, OperationRecord } from "../state/state.ts";
import { CONSEQUENCES } from "./causes.ts";

/**
 * Whether an operator has asked for another primary. If the first choice then fails, another is elected under any
 * policy.
 */
function isOperatorChangingPrimary(operation: OperationRecord | null): boolean {
  return operation?.requestedBy === "operator" && (operation.kind === "failover" || operation.kind === "switch");
}

/**
 * Returns why the policy allows no election now, or null if it allows one. Every policy finishes what an operator has
 * begun. Spec: POLICY-1
 */
export function whyPolicyForbidsElection(
  { durable }: Pick<ClusterState, "durable">,
  cause: FailoverCause,
): AbortCode | null {
  const { policy, operation } = durable;
  switch (CONSEQUENCES[cause].electsWhen) {
    case "always":
      return null;
    case "on-request":
      return "operators-word";
    case "outside-maintenance":
      return policy === "maintenance" ? "not-automatic" : null;
    case "automatic-or-asked":
      return policy === "automatic" || isOperatorChangingPrimary(operation) ? null : "not-automatic";
    case "automatic":
      return policy === "automatic" ? null : "not-automatic";
  }
}
