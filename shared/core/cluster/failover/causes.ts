/** What follows from the end of a reign, as a table with one row for each cause. */
import type { FailoverCause } from "../events.ts";
import type { MemberRecord } from "../state.ts";

type Standing = Pick<MemberRecord, "state" | "reason">;

interface Consequence {
  /**
   * When an election follows: always; under every policy but MAINTENANCE; in AUTOMATIC or if an operator has asked for
   * another primary; only in AUTOMATIC; or only at an operator's next request.
   */
  search: "always" | "outside-maintenance" | "automatic-or-asked" | "automatic" | "on-request";
  /** Whether the failover counts against the failover budget. An intended or orderly stop does not. */
  isBudgeted: boolean;
  /** Whether an operator planned the end, or asserts it. The election then does not wait for members that are down. */
  isPlanned: boolean;
  /** Whether, outside AUTOMATIC, only the old primary may be reopened. */
  isForHolder: boolean;
  /** Whether the failover counts as automatic even if an operator's failover was already under way. */
  overtakesOperator: boolean;
  /** The kind of operation that opens the next primary. If no switch is under way, `switch` means a failover. */
  operation: "failover" | "reopening" | "switch";
  /**
   * When the election waits for the old primary to come back: never; always; if it has only lost its lease
   * (`while-failsafe`); during the budget's delay (`while-held-back`); or if a switch has stopped it (`of-switch`).
   * After a power loss it is waited for in any case.
   */
  awaitsHolder: "never" | "always" | "while-failsafe" | "while-held-back" | "of-switch";
  /** The state that the old primary gets under every policy. Null if it has failed: `failsAs` then applies. */
  leaves: Standing | null;
  /**
   * The state of an old primary that has failed. In MAINTENANCE it gets that state only when another member is elected.
   */
  failsAs: Standing;
}

export const AGENT_GONE: Standing = { state: "failed", reason: { kind: "manager-stopped" } };
const OFFLINE: Standing = { state: "offline", reason: { kind: "none" } };

/** The states that an operator's `fail`, `shun` and `offline` give a member, whether primary or replica. */
export const EXCLUSIONS = {
  "operator-failed": { state: "failed", reason: { kind: "manually-failed" } },
  "operator-shunned": { state: "shunned", reason: { kind: "manually-shunned" } },
  "operator-offline": OFFLINE,
} as const satisfies Partial<Record<FailoverCause, Standing>>;

const UNFORESEEN: Consequence = {
  search: "automatic",
  isBudgeted: true,
  isPlanned: false,
  isForHolder: false,
  overtakesOperator: false,
  operation: "failover",
  awaitsHolder: "never",
  leaves: null,
  failsAs: { state: "failed", reason: { kind: "dataserver-stopped" } },
};
const ORDERLY: Consequence = { ...UNFORESEEN, search: "always", isBudgeted: false };
const SWITCH: Consequence = { ...ORDERLY, isPlanned: true, operation: "switch", leaves: OFFLINE };

/** Spec: POLICY-1, CHOOSE-7, CHOOSE-11 */
export const CONSEQUENCES: Record<FailoverCause, Consequence> = {
  "server-died": { ...UNFORESEEN, overtakesOperator: true, awaitsHolder: "while-held-back" },
  "stopped-by-host": { ...UNFORESEEN, overtakesOperator: true, isBudgeted: false },
  "agent-silent": { ...UNFORESEEN, overtakesOperator: true, failsAs: AGENT_GONE },
  "commit-stalled": UNFORESEEN,
  "not-accepting": UNFORESEEN,
  "cut-off": UNFORESEEN,
  "disk-full": UNFORESEEN,
  "log-lost": { ...UNFORESEEN, leaves: { state: "shunned", reason: { kind: "log-lost" } } },
  "identity-forked": { ...UNFORESEEN, leaves: { state: "failed", reason: { kind: "identity-forked" } } },
  "release-unexplained": UNFORESEEN,
  "promotion-failed": { ...UNFORESEEN, search: "automatic-or-asked" },
  "promotion-timed-out": { ...UNFORESEEN, search: "automatic-or-asked" },
  "lease-lost": {
    ...ORDERLY,
    search: "outside-maintenance",
    isForHolder: true,
    operation: "reopening",
    awaitsHolder: "while-failsafe",
    failsAs: { state: "shunned", reason: { kind: "failsafe-shun" } },
  },
  "operator-restart": { ...ORDERLY, isForHolder: true, awaitsHolder: "always" },
  "operator-failed": { ...UNFORESEEN, leaves: EXCLUSIONS["operator-failed"] },
  "operator-shunned": { ...UNFORESEEN, search: "on-request", leaves: EXCLUSIONS["operator-shunned"] },
  "operator-offline": { ...UNFORESEEN, search: "on-request", leaves: EXCLUSIONS["operator-offline"] },
  "operator-asserted": { ...UNFORESEEN, search: "always", isPlanned: true, leaves: AGENT_GONE },
  switch: SWITCH,
  "switch-undone": { ...SWITCH, awaitsHolder: "of-switch" },
  retry: UNFORESEEN,
};
