/**
 * The lease as its holder counts it: by the fastest of three clocks (monotonic, boot and wall time), since *sending*
 * the poll that brought it. The coordinator counts from handling that poll, which is later. So the lease always expires
 * for its holder before the coordinator may promote another member. Spec: LEASE-2
 */
import { largestElapsedMs, type Clocks } from "../../domain/clocks.ts";
import type { HeldLease, MemberDurable } from "./state.ts";

/** The time left on a lease, in ms; negative after its expiry. Spec: LEASE-2, LEASE-6 */
export function leaseRemainingMs(lease: HeldLease, bootId: string, clocks: Clocks): number {
  // The monotonic and boot clocks restart with the kernel, so after a reboot they would make the lease look younger
  // than it is.
  if (lease.bootId !== bootId) return 0;
  // The clock that has advanced most counts, because the monotonic clock may stand still while a virtual machine is
  // paused. Spec: LEASE-2
  return lease.ttlMs - largestElapsedMs(lease.base, clocks);
}

/** Whether this member holds an unexpired lease for `epoch`. Spec: LEASE-1, LEASE-2, POLICY-2 */
export function holdsLease(
  { lease, policy }: Pick<MemberDurable, "lease" | "policy">,
  epoch: number,
  now: { bootId: string; clocks: Clocks },
): boolean {
  // The coordinator waits only for the lease of the epoch that it ends, so a lease of another epoch protects nothing.
  if (lease === null || lease.epoch !== epoch) return false;
  // In MAINTENANCE only a reboot ends a lease. That is safe because the coordinator does not let it expire either,
  // until this member has confirmed another policy.
  if (policy === "maintenance") return lease.bootId === now.bootId;
  return leaseRemainingMs(lease, now.bootId, now.clocks) > 0;
}

/**
 * Whether a change only extends the lease, and so may be written in the background. It may also touch the coordinator's
 * version and `furthest`. If the agent dies before the write, the next one finds an earlier expiry, which is safe. Call
 * this only for a change that needs no fsync. Spec: ID-5
 */
export function isLeaseExtension(before: MemberDurable, after: MemberDurable): boolean {
  const { opened, incarnation, lease } = after;
  if (before.opened !== opened || before.incarnation !== incarnation) return false;
  if (before.lease === null || lease === null) return before.lease === lease;
  const { epoch, bootId, hasLeaseDoor } = before.lease;
  return epoch === lease.epoch && bootId === lease.bootId && hasLeaseDoor === lease.hasLeaseDoor;
}
