/**
 * A boot clock that is cheap enough to read before every chunk. Node can read the boot clock only through a kernel
 * file, which costs as much as forwarding a small chunk. So this clock reads it at most 100 times a second, and adds
 * the time elapsed since on the monotonic clock.
 *
 * The monotonic clock stops while the machine is suspended, but on resume the kernel advances the wall clock together
 * with the boot clock. So a jump of the wall clock also makes this clock read the file again.
 */

const REFRESH_INTERVAL_MS = 10;

/**
 * Returns a clock that follows `readMs`, and lags the true time no more than `readMs` does. It never goes backward.
 * Spec: DOOR-2
 */
export function chunkClock(readMs: () => number): () => number {
  let sample = { monoMs: Number.NEGATIVE_INFINITY, wallMs: 0, bootMs: 0 };
  let latestMs = Number.NEGATIVE_INFINITY;
  return () => {
    const monoMs = performance.now();
    const wallMs = Date.now();
    const isRecent =
      monoMs - sample.monoMs < REFRESH_INTERVAL_MS && Math.abs(wallMs - sample.wallMs) < REFRESH_INTERVAL_MS;
    if (!isRecent) sample = { monoMs, wallMs, bootMs: readMs() };
    latestMs = Math.max(latestMs, sample.bootMs + monoMs - sample.monoMs);
    return latestMs;
  };
}
