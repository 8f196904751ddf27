/** The pauses of clients that wait for a long time, or without end. Cloudflare bills every request. */

/**
 * Returns the pause before the next request, when nothing has changed for `quietMs`. It is a tenth of that time, so a
 * short wait stays prompt, and a long one ends at most a tenth late.
 */
export function computePauseMs(quietMs: number, minMs: number, maxMs: number): number {
  return Math.round(Math.max(minMs, Math.min(maxMs, quietMs / 10)));
}
