/**
 * A clock that does not count time in which this process was paused. With an ordinary clock, every timeout would expire
 * at once after a pause of the host, although the server has had no time to respond either. Leases, promises and the
 * connector's route deadlines never use this clock. Spec: FENCE-11
 */

const TICK_MS = 250;
/** A longer gap between ticks is taken for a pause, and counts as one tick. Spec: FENCE-11 */
const MAX_GAP_MS = 1_000;

/** When the clock was last read, or null unless pauses are being detected. */
let lastReadMs: number | null = null;
let pausedMs = 0;
let fences = 0;
/** How late each tick of the last minute was. */
const delaysMs = new Float64Array(60_000 / TICK_MS);

/**
 * Starts detecting pauses, and returns a function that stops it. Without this call all time counts, as it should in the
 * guardian and the console.
 */
export function detectPauses(): () => void {
  lastReadMs = performance.now();
  let [count, tickedMs] = [0, lastReadMs];
  const ticks = setInterval(() => {
    delaysMs[count++ % delaysMs.length] = performance.now() - tickedMs - TICK_MS;
    tickedMs = performance.now();
    awakeMs();
  }, TICK_MS).unref();
  return () => {
    clearInterval(ticks);
    lastReadMs = null;
  };
}

/** The longest delay of the event loop in the last minute. */
export function longestDelayMs(): number {
  return Math.round(Math.max(0, ...delaysMs));
}

/** Monotonic milliseconds, without the time in which this process was paused. */
export function awakeMs(): number {
  const nowMs = performance.now();
  if (lastReadMs !== null) {
    if (nowMs - lastReadMs > MAX_GAP_MS && fences === 0) pausedMs += nowMs - lastReadMs - TICK_MS;
    lastReadMs = nowMs;
  }
  return nowMs - pausedMs;
}

/** Counts pauses as normal time until `fence` has settled, because the coordinator relies on the fence's time limit. */
export async function countingAllTime<T>(fence: () => Promise<T>): Promise<T> {
  awakeMs();
  fences += 1;
  try {
    return await fence();
  } finally {
    fences -= 1;
  }
}

/** Like `setTimeout`, but on this clock. Returns a function that cancels it. */
export function setAwakeTimeout(ms: number, callback: () => void): () => void {
  const endMs = awakeMs() + ms;
  let timer: NodeJS.Timeout;
  const wait = (forMs: number): void => {
    const pausedBeforeMs = pausedMs;
    timer = setTimeout(() => {
      const leftMs = endMs - awakeMs();
      if (pausedMs === pausedBeforeMs) callback();
      else wait(Math.max(leftMs, TICK_MS));
    }, forMs);
  };
  wait(ms);
  return () => clearTimeout(timer);
}
