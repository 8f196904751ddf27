/** Formats the period in which the commits of a piece of log were made. */
import { formatUtcDateTime } from "./utc.ts";

/** `from 2026-03-14 02:10:04 to 2026-03-14 02:10:07 UTC (3 s)`. */
export function formatCommitTimes(firstMs: number, lastMs: number): string {
  const [first, last] = [formatUtcDateTime(firstMs), formatUtcDateTime(lastMs)];
  if (first === last) return `at ${first} UTC`;
  return `from ${first} to ${last} UTC (${Math.floor(lastMs / 1_000) - Math.floor(firstMs / 1_000)} s)`;
}
