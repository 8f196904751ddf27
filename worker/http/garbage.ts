/** Keeps a self-hosted coordinator small. */
import type { MiddlewareHandler } from "hono";

/**
 * Each request leaves about 15 KB in workerd that only a full collection frees. V8 counts a fraction of that, so left to itself it
 * lets a hundred MB pile up.
 */
const COLLECT_EVERY_MS = 60_000;
/** Polls come fast during an operation, and workerd keeps the most memory that it has ever needed. */
const WHEN_BUSY = { requests: 500, everyMs: 10_000 };

let collectedAtMs = 0;
let requests = 0;

/** Only `rex coordinator` gives the Worker the function `gc`. A timer would not outlive its request. */
export const collectGarbage: MiddlewareHandler = (_, next) => {
  const { gc } = globalThis as { gc?: () => void };
  requests += 1;
  const everyMs = requests >= WHEN_BUSY.requests ? WHEN_BUSY.everyMs : COLLECT_EVERY_MS;
  // The clock may be set back.
  if (gc && Math.abs(Date.now() - collectedAtMs) >= everyMs) {
    collectedAtMs = Date.now();
    requests = 0;
    gc();
  }
  return next();
};
