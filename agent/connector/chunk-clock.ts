/**
 * A clock that a connector can ask before each chunk. Node reaches the boot clock only through a file of the kernel, which takes as
 * long as passing a small chunk on. So this one reads it a hundred times a second at most, and adds what has passed since by the
 * process's own clock.
 *
 * That one does not advance while the machine sleeps. Then the wall clock tells: after a sleep the kernel sets it forward together with
 * the boot clock.
 */

const READING_MS = 10;

/** As `readMs`, and no further behind the true time than that. Never goes back. Spec: DOOR-2 */
export function chunkClock(readMs: () => number): () => number {
  let read = { monoMs: Number.NEGATIVE_INFINITY, wallMs: 0, bootMs: 0 };
  let latestMs = Number.NEGATIVE_INFINITY;
  return () => {
    const monoMs = performance.now();
    const wallMs = Date.now();
    const isRecent = monoMs - read.monoMs < READING_MS && Math.abs(wallMs - read.wallMs) < READING_MS;
    if (!isRecent) read = { monoMs, wallMs, bootMs: readMs() };
    latestMs = Math.max(latestMs, read.bootMs + monoMs - read.monoMs);
    return latestMs;
  };
}
