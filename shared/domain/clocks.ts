/**
 * Three clocks of one host, read together. An agent measures its own right to write by the clock that has advanced
 * most, and another member's right by the clock that has advanced least. If a clock stops or is set, the error is then
 * on the safe side.
 */
export interface Clocks {
  /** Monotonic, the same for all processes of the host; does not advance while the machine sleeps. */
  monoMs: number;
  /** The time since the kernel booted, including sleep. */
  bootMs: number;
  /** Wall time; it can be set at any moment. */
  wallMs: number;
}

/** An upper bound on the time between two readings on one host. Spec: LEASE-2 */
export function largestElapsedMs(from: Clocks, to: Clocks): number {
  return Math.max(to.monoMs - from.monoMs, to.bootMs - from.bootMs, to.wallMs - from.wallMs);
}

/** A lower bound on the time between two readings on one host; never negative. Spec: LEASE-4 */
export function smallestElapsedMs(from: Clocks, to: Clocks): number {
  return Math.max(0, Math.min(to.monoMs - from.monoMs, to.bootMs - from.bootMs, to.wallMs - from.wallMs));
}

/** Returns the reading that the clocks will show `ms` later. */
export function clocksAfter({ monoMs, bootMs, wallMs }: Clocks, ms: number): Clocks {
  return { monoMs: monoMs + ms, bootMs: bootMs + ms, wallMs: wallMs + ms };
}
