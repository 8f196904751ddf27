/**
 * When leases of different lengths are renewed. A lease firewall counts whole seconds, so it closes the port up to a
 * second before the lease ends. That is a large part of a short lease, so a short lease is renewed earlier, and its
 * holder polls more often. Spec: KERNEL-1, LEASE-7
 */

/** A shorter lease gets no firewall. */
export const MIN_LEASE_MS = 1_800;
/**
 * The shortest lease that gets a firewall on agents of protocol versions 1 and 2. A lease from `MIN_LEASE_MS` up to
 * this length is called short.
 */
export const MIN_LONG_LEASE_MS = 3_000;
/** The longest pause between two polls under a short lease. */
export const SHORT_LEASE_POLL_MS = 200;
/**
 * A short lease is renewed when this much is left, so that the port stays open for at least another 0.65 s.
 * Spec: LEASE-7
 */
const SHORT_LEASE_THRESHOLD_MS = 1_650;

export function isShortLease(ttlMs: number): boolean {
  return ttlMs >= MIN_LEASE_MS && ttlMs < MIN_LONG_LEASE_MS;
}

/**
 * A lease of this length or more is meant to outlast disturbances, and is extended every `RENEWAL_MS`. Spec: LEASE-7
 */
const MIN_TOLERANT_LEASE_MS = 12_000;
export const RENEWAL_MS = 1_000;
/** A poll that arrives this much too early still renews the lease. */
const EARLY_MS = 100;

export function isTolerantLease(ttlMs: number): boolean {
  return ttlMs >= MIN_TOLERANT_LEASE_MS;
}

/** The minimum remaining time of a lease during normal operation. */
export function minLeaseRemainingMs({ ttlMs, pollMs }: { ttlMs: number; pollMs: number }): number {
  return isTolerantLease(ttlMs) ? ttlMs - Math.max(pollMs, RENEWAL_MS) : renewalThresholdMs(ttlMs) - pollMs;
}

/** The remaining time at which a lease is due for renewal, by the coordinator or by promises. */
export function renewalThresholdMs(ttlMs: number): number {
  if (isTolerantLease(ttlMs)) return ttlMs - RENEWAL_MS + EARLY_MS;
  return Math.max((ttlMs * 2) / 3, isShortLease(ttlMs) ? SHORT_LEASE_THRESHOLD_MS : 0);
}

/** The minimum length of a lease when its holder's agent is about to be restarted. */
export const RESTART_LEASE_MS = 30_000;
