/** The consequences of a reign's end: one row for each cause. */
import type { FailoverCause } from "../events.ts";
import type { MemberRecord } from "../state.ts";

type Standing = Pick<MemberRecord, "state" | "reason">;

interface Consequence {
  /**
   * When the search for a successor begins: always; in every policy but MAINTENANCE; in AUTOMATIC, or after an operator
   * has asked for another primary; in AUTOMATIC only; or not before an operator's next request.
   */
  search: "always" | "outside-maintenance" | "automatic-or-asked" | "automatic" | "on-request";
  /** Whether the failover counts in the budget. The end of a reign on purpose or in good order does not. */
  isBudgeted: boolean;
  /** Whether an operator planned the end or vouches for it: then the failover does not wait for absent members. */
  isPlanned: boolean;
  /** Whether outside AUTOMATIC only the last primary can be opened. */
  isForHolder: boolean;
  /** Whether the failover counts as automatic even while an operator's own is under way. */
  overtakesOperator: boolean;
  /** The operation in which the next primary is opened. Without a switch under way, `switch` is a failover. */
  operation: "failover" | "reopening" | "switch";
  /**
   * When the election waits for the last primary, besides after a loss of all power: never; always; while only its lost
   * lease keeps it out; while the budget holds the failover back; or for the one that a switch has stopped.
   */
  awaitsHolder: "never" | "always" | "while-failsafe" | "while-held-back" | "of-switch";
  /** The old primary's state in every policy; null if it has failed by itself. */
  leaves: Standing | null;
  /** Its state if it has failed by itself, outside MAINTENANCE or once another member is elected. */
  failsAs: Standing;
}

export const AGENT_GONE: Standing = { state: "failed", reason: { kind: "manager-stopped" } };
const OFFLINE: Standing = { state: "offline", reason: { kind: "none" } };

/** The states that operators ask for, of replicas too. */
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
