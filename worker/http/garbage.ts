/** Keeps a self-hosted coordinator small. */
import type { MiddlewareHandler } from "hono";

/**
 * Each request leaves about 15 KB in workerd that only a full collection frees. V8 counts a fraction of that, so left to itself it
 * lets a hundred MB pile up.
 */
const COLLECT_EVERY_MS = 60_000;

let collectedAtMs = 0;

/** Only `rex coordinator` gives the Worker the function `gc`. A timer would not outlive its request. */
export const collectGarbage: MiddlewareHandler = (_, next) => {
  const { gc } = globalThis as { gc?: () => void };
  // The clock may be set back.
  if (gc && Math.abs(Date.now() - collectedAtMs) >= COLLECT_EVERY_MS) {
    collectedAtMs = Date.now();
    gc();
  }
  return next();
};
