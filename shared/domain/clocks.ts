/**
 * Three clocks of one host, read together. An agent counts its own right to write by the clock that has advanced most,
 * and another member's by the one that has advanced least. A clock that did not advance or was set then errs safely.
 */
export interface Clocks {
  /** Monotonic, the same for all processes of the host; does not advance while the machine sleeps. */
  monoMs: number;
  /** Since the kernel booted, sleep included. */
  bootMs: number;
  /** Wall time; it can be set at any moment. */
  wallMs: number;
}

/** The most time that can have passed between two readings of one host. Spec: LEASE-2 */
export function largestElapsedMs(from: Clocks, to: Clocks): number {
  return Math.max(to.monoMs - from.monoMs, to.bootMs - from.bootMs, to.wallMs - from.wallMs);
}

/** The least time that has passed between two readings of one host; never below zero. Spec: LEASE-4 */
export function smallestElapsedMs(from: Clocks, to: Clocks): number {
  return Math.max(0, Math.min(to.monoMs - from.monoMs, to.bootMs - from.bootMs, to.wallMs - from.wallMs));
}

/** The reading `ms` after this one. */
export function clocksAfter({ monoMs, bootMs, wallMs }: Clocks, ms: number): Clocks {
  return { monoMs: monoMs + ms, bootMs: bootMs + ms, wallMs: wallMs + ms };
}
