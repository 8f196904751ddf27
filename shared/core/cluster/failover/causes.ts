/** What follows from the end of a reign, as a table with one row for each cause. */
import type { FailoverCause } from "../state/events.ts";
import type { MemberRecord } from "../state/state.ts";

type StateWithReason = Pick<MemberRecord, "state" | "reason">;

interface Consequence {
  /**
   * When an election follows: always; under every policy but MAINTENANCE; in AUTOMATIC or if an operator has asked for
   * another primary; only in AUTOMATIC; or only at an operator's next request.
   */
  electsWhen: "always" | "outside-maintenance" | "automatic-or-asked" | "automatic" | "on-request";
  /** Whether the failover counts against the failover budget. An intended or orderly stop does not. */
  isBudgeted: boolean;
  /**
   * Whether an operator planned the end of the reign, or asserts that it is over. The election then does not wait for
   * members that are down.
   */
  isPlanned: boolean;
  /** Whether, outside AUTOMATIC, only the old primary may be reopened. */
  isOnlyForOldPrimary: boolean;
  /** Whether the failover counts as automatic even if an operator's failover was already under way. */
  overridesOperator: boolean;
  /**
   * The kind of operation that opens the next primary. The value `switch` is treated as `failover` if no switch is
   * under way.
   */
  operation: "failover" | "reopening" | "switch";
  /**
   * When the election waits for the old primary to come back: never; always; if it has only lost its lease
   * (`while-failsafe`); while the failover budget delays the election (`while-held-back`); or if a switch has stopped
   * it (`of-switch`). After a power loss it is waited for in any case.
   */
  waitsForOldPrimary: "never" | "always" | "while-failsafe" | "while-held-back" | "of-switch";
  /** The state that the old primary gets under every policy. Null if it has failed: `failsAs` then applies. */
  oldPrimaryState: StateWithReason | null;
  /**
   * The state of an old primary that has failed. In MAINTENANCE it gets that state only when another member is elected.
   */
  failsAs: StateWithReason;
}

export const AGENT_GONE: StateWithReason = { state: "failed", reason: { kind: "manager-stopped" } };
const OFFLINE: StateWithReason = { state: "offline", reason: { kind: "none" } };

/** The states that an operator's `fail`, `shun` and `offline` give a member, whether primary or replica. */
export const EXCLUSIONS = {
  "operator-failed": { state: "failed", reason: { kind: "manually-failed" } },
  "operator-shunned": { state: "shunned", reason: { kind: "manually-shunned" } },
  "operator-offline": OFFLINE,
} as const satisfies Partial<Record<FailoverCause, StateWithReason>>;

const FAILURE: Consequence = {
  electsWhen: "automatic",
  isBudgeted: true,
  isPlanned: false,
  isOnlyForOldPrimary: false,
  overridesOperator: false,
  operation: "failover",
  waitsForOldPrimary: "never",
  oldPrimaryState: null,
  failsAs: { state: "failed", reason: { kind: "dataserver-stopped" } },
};
const ORDERLY: Consequence = { ...FAILURE, electsWhen: "always", isBudgeted: false };
const SWITCH: Consequence = { ...ORDERLY, isPlanned: true, operation: "switch", oldPrimaryState: OFFLINE };

/**
 * Says how a failover proceeds for each cause: for example, when a successor is elected, whether the old primary is
 * waited for, and whether it counts toward the budget that slows down repeated failovers.
 * Spec: POLICY-1, CHOOSE-7, CHOOSE-11
 */
export const CONSEQUENCES: Record<FailoverCause, Consequence> = {
  "server-died": { ...FAILURE, overridesOperator: true, waitsForOldPrimary: "while-held-back" },
  "stopped-by-host": { ...FAILURE, overridesOperator: true, isBudgeted: false },
  "agent-silent": { ...FAILURE, overridesOperator: true, failsAs: AGENT_GONE },
  "commit-stalled": FAILURE,
  "not-accepting": FAILURE,
  "cut-off": FAILURE,
  "disk-full": FAILURE,
  "log-lost": { ...FAILURE, oldPrimaryState: { state: "shunned", reason: { kind: "log-lost" } } },
  "identity-forked": { ...FAILURE, oldPrimaryState: { state: "failed", reason: { kind: "identity-forked" } } },
  "release-unexplained": FAILURE,
  "promotion-failed": { ...FAILURE, electsWhen: "automatic-or-asked" },
  "promotion-timed-out": { ...FAILURE, electsWhen: "automatic-or-asked" },
  "lease-lost": {
    ...ORDERLY,
    electsWhen: "outside-maintenance",
    isOnlyForOldPrimary: true,
    operation: "reopening",
    waitsForOldPrimary: "while-failsafe",
    failsAs: { state: "shunned", reason: { kind: "failsafe-shun" } },
  },
  "operator-restart": { ...ORDERLY, isOnlyForOldPrimary: true, waitsForOldPrimary: "always" },
  "operator-failed": { ...FAILURE, oldPrimaryState: EXCLUSIONS["operator-failed"] },
  "operator-shunned": { ...FAILURE, electsWhen: "on-request", oldPrimaryState: EXCLUSIONS["operator-shunned"] },
  "operator-offline": { ...FAILURE, electsWhen: "on-request", oldPrimaryState: EXCLUSIONS["operator-offline"] },
  "operator-asserted": { ...FAILURE, electsWhen: "always", isPlanned: true, oldPrimaryState: AGENT_GONE },
  switch: SWITCH,
  "switch-undone": { ...SWITCH, waitsForOldPrimary: "of-switch" },
  retry: FAILURE,
};
