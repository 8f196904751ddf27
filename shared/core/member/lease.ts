/**
 * The lease, as its holder counts it: by the largest of three clocks, since *sending* the poll that brought it. The
 * coordinator counts from handling that poll, which is later. So the holder is always the first to call the lease over.
 */
import { largestElapsedMs, type Clocks } from "../../domain/clocks.ts";
import type { HeldLease, MemberDurable } from "./state.ts";

/** What is left of a lease, in milliseconds; never above zero on another boot of the kernel. Spec: LEASE-2, LEASE-6 */
export function remainingMs(lease: HeldLease, bootId: string, clocks: Clocks): number {
  if (lease.bootId !== bootId) return 0;
  return lease.ttlMs - largestElapsedMs(lease.base, clocks);
}

/**
 * Whether a lease of `epoch` is held and still runs. While this member knows the policy to be MAINTENANCE, no time ends
 * it. Only an operator sets that policy, and the coordinator counts no end either until this member confirms another.
 * Spec: LEASE-1, LEASE-2, POLICY-2
 */
export function covers(
  { lease, policy }: Pick<MemberDurable, "lease" | "policy">,
  epoch: number,
  now: { bootId: string; clocks: Clocks },
): boolean {
  if (lease === null || lease.epoch !== epoch) return false;
  if (policy === "maintenance") return lease.bootId === now.bootId;
  return remainingMs(lease, now.bootId, now.clocks) > 0;
}

/**
 * Whether a write that needs no fsync changes only how long a lease runs, the coordinator's version and how far the log
 * was seen to reach. Such a write may be lost with the agent's process: the next one then knows an earlier end.
 * Spec: ID-5
 */
export function isExtension(before: MemberDurable, after: MemberDurable): boolean {
  const { opened, incarnation, lease } = after;
  if (before.opened !== opened || before.incarnation !== incarnation) return false;
  if (before.lease === null || lease === null) return before.lease === lease;
  const { epoch, bootId, hasLeaseDoor } = before.lease;
  return epoch === lease.epoch && bootId === lease.bootId && hasLeaseDoor === lease.hasLeaseDoor;
}
