/**
 * What the guardian knows about the lease, and the decision that follows from it. All grace periods count from the
 * lease's expiry, not from when a process woke up, so an agent that was suspended past the expiry gets no extra time.
 */
import { holdsLease, leaseRemainingMs } from "#shared/core/member/lease.ts";
import type { HeldLease, MemberDurable } from "#shared/core/member/state.ts";
import type { Clocks } from "#shared/domain/clocks.ts";

/**
 * The part of the agent's state that the guardian needs. `attempted` is the highest epoch in which the agent began to
 * make the server writable, and `released` the highest in which the server can no longer write. So it may be writable
 * only while `attempted` is above `released`.
 */
export type LeaseView = Pick<MemberDurable, "attempted" | "released" | "policy" | "policyVersion" | "lease">;

/**
 * `gone`: the agent is not connected. `silent`: it is connected, but has not reported a fence. `fencing`: it has
 * reported one.
 */
export type AgentStatus = "gone" | "silent" | "fencing";

/** How long after the lease's expiry a connected agent has to report that it is fencing. */
export const SILENCE_MS = 40;
/**
 * The fraction of `fenceMs` that a fencing agent gets after the lease's expiry. The rest is left for the guardian's own
 * kill.
 */
const FENCING_SHARE = 0.6;

export type GuardianDecision =
  /** The server cannot be writable, or the lease does not expire (MAINTENANCE). */
  | { kind: "rest" }
  /** With `isOver` the lease has expired, but the agent still has time to fence. */
  | { kind: "wait"; forMs: number; isOver: boolean }
  | { kind: "kill" };

/** Decides whether the guardian must kill the server now, wait, or do nothing. Spec: GUARD-1, GUARD-3 */
export function decideGuardianAction(
  held: LeaseView,
  agent: { agentStatus: AgentStatus; fenceMs: number },
  now: { bootId: string; clocks: Clocks },
): GuardianDecision {
  if (held.attempted <= held.released) return { kind: "rest" };
  if (held.policy === "maintenance" && holdsLease(held, held.attempted, now)) return { kind: "rest" };
  const leftMs = leaseLeftMs(held, now);
  const forMs = leftMs + graceMs(agent);
  return forMs > 0 ? { kind: "wait", forMs, isOver: leftMs <= 0 } : { kind: "kill" };
}

/**
 * The time left on the lease, negative after its expiry. Minus infinity if there is no lease for the attempted epoch
 * and this boot.
 */
function leaseLeftMs({ lease, attempted }: LeaseView, { bootId, clocks }: { bootId: string; clocks: Clocks }): number {
  if (lease === null || lease.epoch !== attempted || lease.bootId !== bootId) return Number.NEGATIVE_INFINITY;
  return leaseRemainingMs(lease, bootId, clocks);
}

function graceMs({ agentStatus, fenceMs }: { agentStatus: AgentStatus; fenceMs: number }): number {
  switch (agentStatus) {
    case "gone":
      return 0;
    case "silent":
      return SILENCE_MS;
    case "fencing":
      return fenceMs * FENCING_SHARE;
  }
}

/**
 * Merges the update `b` into `a`. The higher epochs and policy version win, and `b`'s lease wins if it began or ends
 * later. Spec: GUARD-2
 */
export function mergeLeaseViews(a: LeaseView, b: LeaseView, bootId: string): LeaseView {
  const newerPolicy = b.policyVersion > a.policyVersion ? b : a;
  return {
    attempted: Math.max(a.attempted, b.attempted),
    released: Math.max(a.released, b.released),
    policy: newerPolicy.policy,
    policyVersion: newerPolicy.policyVersion,
    lease: laterLease(a.lease, b.lease, bootId),
  };
}

function laterLease(a: HeldLease | null, b: HeldLease | null, bootId: string): HeldLease | null {
  if (b === null || b.bootId !== bootId) return a;
  if (a === null || a.bootId !== bootId) return b;
  if (a.epoch !== b.epoch) return a.epoch > b.epoch ? a : b;
  // `b` wins if it ends later, even if it began earlier. That happens when a late reply brings `b` after promises have
  // extended `a`.
  if (b.base.bootMs + b.ttlMs > a.base.bootMs + a.ttlMs) return b;
  return a.base.bootMs >= b.base.bootMs ? a : b;
}
