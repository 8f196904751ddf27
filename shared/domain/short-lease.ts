/**
 * A lease firewall counts whole seconds, and closes the port up to a second before the lease ends. Of a short lease that is
 * a large part, so it is extended earlier and polled for more often.
 * Spec: KERNEL-1, LEASE-7
 */

/** A shorter lease gets no firewall. */
export const MIN_LEASE_MS = 1_800;
/** The same for agents of protocol versions 1 and 2. A lease between the two is a short one. */
export const MIN_LONG_LEASE_MS = 3_000;
/** The longest pause between two polls under a short lease. */
export const SHORT_LEASE_POLL_MS = 200;
/** A short lease is extended while the port stays open for at least 0.65 s. */
const MIN_LEFT_MS = 1_650;

export function isShortLease(ttlMs: number): boolean {
  return ttlMs >= MIN_LEASE_MS && ttlMs < MIN_LONG_LEASE_MS;
}

/** A lease of this length or more is meant to outlast disturbances, and is extended every `RENEWAL_MS`. */
const MIN_TOLERANT_LEASE_MS = 12_000;
export const RENEWAL_MS = 1_000;
/** A poll may arrive this much before its time. */
const EARLY_MS = 100;

export function isTolerantLease(ttlMs: number): boolean {
  return ttlMs >= MIN_TOLERANT_LEASE_MS;
}

/** How much of a lease is left at least while nothing is disturbed. */
export function leastLeftMs({ ttlMs, pollMs }: { ttlMs: number; pollMs: number }): number {
  return isTolerantLease(ttlMs) ? ttlMs - Math.max(pollMs, RENEWAL_MS) : leftWhenDueMs(ttlMs) - pollMs;
}

/** How much of a lease is left when it is due to be extended, by the coordinator or by promises. */
export function leftWhenDueMs(ttlMs: number): number {
  if (isTolerantLease(ttlMs)) return ttlMs - RENEWAL_MS + EARLY_MS;
  return Math.max((ttlMs * 2) / 3, isShortLease(ttlMs) ? MIN_LEFT_MS : 0);
}

/** How long a lease runs at least when its holder's agent is about to be restarted. */
export const RESTART_LEASE_MS = 30_000;
