/**
 * The roles and states of a datasource, which is a member as the dataservice sees it. Screens, events and tests all use
 * these terms.
 */
import type { MemberName } from "./names.ts";

export type Role = "primary" | "replica";
export type State = "online" | "offline" | "failed" | "shunned";
export type Policy = "automatic" | "manual" | "maintenance";
export type Durability = "async" | "sync";

/** Why a datasource is in its state. Only the console's renderer turns this into prose. */
export type StateReason =
  | { kind: "none" }
  | { kind: "dataserver-stopped" }
  | { kind: "manager-stopped" }
  | { kind: "manually-failed" }
  | { kind: "manually-shunned" }
  | { kind: "failed-over-to"; to: MemberName }
  /**
   * The member's log has records that the primary's does not, or comes from a reign that is not an ancestor of the
   * current one. It must not replicate from the primary.
   */
  | { kind: "diverged" }
  /** A rebuild was begun and failed. Only another rebuild, or `provision`, makes the member usable again. */
  | { kind: "needs-provision" }
  /** Two agents use the member's identity, usually because a machine was copied. The polls of both are refused. */
  | { kind: "identity-forked" }
  /** The data directory is an older copy: it is missing log that the member was seen to have. */
  | { kind: "log-lost" }
  /** The member does not receive or replay the primary's writes. */
  | { kind: "not-replicating" }
  /**
   * The primary has already removed the log that the member needs next. Only a rebuild or a clone makes it usable
   * again.
   */
  | { kind: "log-removed" }
  | { kind: "failsafe-shun" }
  | { kind: "failover-aborted" };

/**
 * The reasons that the API has had since the first release. Only these are published, so that old clients can still
 * read them.
 */
export type PublishedReason = Exclude<StateReason, { kind: "not-replicating" | "log-removed" }>;

/** Translates a reason into one that the first release knew. */
export function toPublishedReason(reason: StateReason): PublishedReason {
  if (reason.kind === "not-replicating") return { kind: "none" };
  return reason.kind === "log-removed" ? { kind: "needs-provision" } : reason;
}

/** The STATUS column. `diminished` is an online datasource with a component down. */
export type StatusWord = "ok" | "diminished" | "warn" | "critical" | "shunned";

/** The state of the database server's built-in replication. */
export type ReplicatorState = "online" | "synchronizing" | "offline" | "degraded" | "unknown";
export type DataserverState = "online" | "stopped" | "unknown";
export type ManagerState = "online" | "stopped";

export function stateReasonsEqual(a: StateReason, b: StateReason): boolean {
  if (a.kind === "failed-over-to" && b.kind === "failed-over-to") return a.to === b.to;
  return a.kind === b.kind;
}

/** Whether an operator has set the datasource's state. Nothing automatic undoes that (Spec: G4). Spec: STATE-1 */
export function isSetByOperator(reason: StateReason): boolean {
  return reason.kind === "manually-failed" || reason.kind === "manually-shunned";
}
