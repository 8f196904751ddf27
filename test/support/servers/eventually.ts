import { until } from "../harness/until.ts";

const EVERY_MS = 5;

/** Looks until something other than null or false is found, and returns that. */
export function eventually<T>(
  awaited: string,
  look: () => Promise<T | null> | T | null,
  deadlineMs = 30_000,
): Promise<T> {
  return until(awaited, { deadlineMs, everyMs: EVERY_MS }, async () => {
    const found = await look();
    return found === null || found === false ? { missing: "it has not happened" } : { found };
  });
}
