/**
 * What the guardian knows of the lease, and what it must do. All times count from the lease's end, not from when a
 * process woke up: an agent that was frozen past the end gets no extra time.
 */
import { covers, remainingMs } from "#shared/core/member/lease.ts";
import type { HeldLease, MemberDurable } from "#shared/core/member/state.ts";
import type { Clocks } from "#shared/domain/clocks.ts";

/** The server may be writable exactly while `attempted` is above `released`. */
export type LeaseView = Pick<MemberDurable, "attempted" | "released" | "policy" | "policyVersion" | "lease">;

/** The agent is not connected, is connected and not fencing, or has reported that it is fencing. */
export type Attendance = "gone" | "silent" | "fencing";

/** How long after the lease's end a connected agent may take to say that it is fencing. */
export const SILENCE_MS = 40;
/** How much of its fence bound a fencing agent may use up after the lease's end. */
const FENCING_SHARE = 0.6;

export type Verdict =
  /** Nothing can be writable, or the lease has no end. */
  | { kind: "rest" }
  /** `isOver`: the lease has ended, and the agent still has time to fence. */
  | { kind: "wait"; forMs: number; isOver: boolean }
  | { kind: "kill" };

/** What the guardian must do now. Spec: GUARD-1, GUARD-3 */
export function judge(
  held: LeaseView,
  agent: { attendance: Attendance; fenceMs: number },
  now: { bootId: string; clocks: Clocks },
): Verdict {
  if (held.attempted <= held.released) return { kind: "rest" };
  if (held.policy === "maintenance" && covers(held, held.attempted, now)) return { kind: "rest" };
  const leftMs = leaseLeftMs(held, now);
  const forMs = leftMs + patienceMs(agent);
  return forMs > 0 ? { kind: "wait", forMs, isOver: leftMs <= 0 } : { kind: "kill" };
}

/** Negative after the lease's end; minus infinity without a lease of the epoch. */
function leaseLeftMs({ lease, attempted }: LeaseView, { bootId, clocks }: { bootId: string; clocks: Clocks }): number {
  if (lease === null || lease.epoch !== attempted || lease.bootId !== bootId) return Number.NEGATIVE_INFINITY;
  return remainingMs(lease, bootId, clocks);
}

function patienceMs({ attendance, fenceMs }: { attendance: Attendance; fenceMs: number }): number {
  switch (attendance) {
    case "gone":
      return 0;
    case "silent":
      return SILENCE_MS;
    case "fencing":
      return fenceMs * FENCING_SHARE;
  }
}

/** Merges news `b` into `a`: the higher number counts, and `b`'s lease if it began or ends later. Spec: GUARD-2 */
export function newest(a: LeaseView, b: LeaseView, bootId: string): LeaseView {
  const policyOf = b.policyVersion > a.policyVersion ? b : a;
  return {
    attempted: Math.max(a.attempted, b.attempted),
    released: Math.max(a.released, b.released),
    policy: policyOf.policy,
    policyVersion: policyOf.policyVersion,
    lease: laterLease(a.lease, b.lease, bootId),
  };
}

function laterLease(a: HeldLease | null, b: HeldLease | null, bootId: string): HeldLease | null {
  if (b === null || b.bootId !== bootId) return a;
  if (a === null || a.bootId !== bootId) return b;
  if (a.epoch !== b.epoch) return a.epoch > b.epoch ? a : b;
  // A late reply can bring a longer lease, which began before the one that promises have given meanwhile.
  if (b.base.bootMs + b.ttlMs > a.base.bootMs + a.ttlMs) return b;
  return a.base.bootMs >= b.base.bootMs ? a : b;
}
