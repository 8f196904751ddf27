/** Forces regular garbage collections, to limit the memory of a self-hosted coordinator. */
import type { MiddlewareHandler } from "hono";

/**
 * Each request leaves about 15 KB in workerd that only a full collection frees. V8 accounts for only a fraction of
 * that, so without forced collections about 100 MB pile up. The flags `--optimize-for-size`,
 * `--max-semi-space-size` and `--heap-growing-percent` do not prevent it.
 */
const COLLECT_EVERY_MS = 60_000;
/**
 * Under load, collections are more frequent: polls arrive quickly during an operation, and workerd never shrinks below
 * its peak memory.
 */
const WHEN_BUSY = { requests: 500, everyMs: 10_000 };

let collectedAtMs = 0;
let requests = 0;

/**
 * Runs a garbage collection if one is due. This is middleware, because a timer in a Worker would not outlive its
 * request. It does nothing on Cloudflare, where `gc` does not exist.
 */
export const collectGarbage: MiddlewareHandler = (_, next) => {
  const { gc } = globalThis as { gc?: () => void };
  requests += 1;
  const everyMs = requests >= WHEN_BUSY.requests ? WHEN_BUSY.everyMs : COLLECT_EVERY_MS;
  // The difference is negative after the clock was set back.
  if (gc && Math.abs(Date.now() - collectedAtMs) >= everyMs) {
    collectedAtMs = Date.now();
    requests = 0;
    gc();
  }
  return next();
};
