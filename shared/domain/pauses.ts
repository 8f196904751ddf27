/** The pauses of clients that wait for a long time, or without end. Cloudflare bills every request. */

/**
 * Returns the pause before the next request, when nothing has changed for `quietMs`. It is a tenth of that time, so a
 * short wait stays prompt, and a long one ends at most a tenth late.
 */
export function computePauseMs(quietMs: number, minMs: number, maxMs: number): number {
  return Math.round(Math.max(minMs, Math.min(maxMs, quietMs / 10)));
}

/** How many polls a host had sent beyond its allowance at the time `atMs`. */
export interface ExtraPolls {
  count: number;
  atMs: number;
}

/** So many extra polls are not slowed down. At the default `pollInOperationMs` they last for at least 12 s. */
const BURST_POLLS = 600;
/** A host may lastingly send this multiple of its polls at rest. With `economy` four agents then fit the free plan. */
const ALLOWED_RATE = 1.2;
/** After the burst the pause begins at `firstMs`, and grows with each extra poll by `factor`. */
const SLOWING = { firstMs: 20, factor: 1.07 };

/** Counts one poll, less those that were allowed since the last one. `restingMs` is the poll interval at rest. */
export function countPoll(before: ExtraPolls | undefined, atMs: number, restingMs: number): ExtraPolls {
  const left = before ? before.count - (ALLOWED_RATE * (atMs - before.atMs)) / restingMs : 0;
  // The count ends where the pause is that of rest, so that a host does not pay for a long state afterwards.
  const max = BURST_POLLS + Math.log(restingMs / SLOWING.firstMs) / Math.log(SLOWING.factor);
  return { count: Math.min(max, Math.max(0, left) + 1), atMs };
}

/** The shortest pause of a host that has sent these polls. It is 0 during a burst, and at most the interval at rest. */
export function computeMinPauseMs(extra: ExtraPolls | undefined): number {
  if (!extra || extra.count <= BURST_POLLS) return 0;
  return Math.round(SLOWING.firstMs * SLOWING.factor ** (extra.count - BURST_POLLS));
}
