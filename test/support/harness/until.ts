/** Waits for something that can only be seen by looking: always with a deadline, and reporting what was missing. */
import { setTimeout as pause } from "node:timers/promises";
import { gatherEvidence } from "./evidence.ts";

/** A wait that runs out is a failure and is never repeated, so a busy machine alone must not make it run out. */
const SHORTEST_DEADLINE_MS = 60_000;

/** Bound now, because some tests put the clock forward. */
const nowMs = performance.now.bind(performance);

/** What one look found: the thing itself, or in words what is still missing. */
export type Look<T> = { found: T } | { missing: string };

export interface Limits {
  /** Raised to a minute, unless `isExact`. */
  deadlineMs: number;
  everyMs: number;
  /** The deadline is what is tested. */
  isExact?: boolean;
}

/** Its first line says what was missing; events and logs follow. */
class WaitRanOut extends Error {
  override name = "WaitRanOut";
}

/** Looks until it is there. Throws WaitRanOut when the deadline has passed. */
export async function until<T>(what: string, limits: Limits, look: () => Promise<Look<T>> | Look<T>): Promise<T> {
  const deadlineMs = limits.isExact ? limits.deadlineMs : Math.max(limits.deadlineMs, SHORTEST_DEADLINE_MS);
  const end = nowMs() + deadlineMs;
  for (;;) {
    const seen = await look();
    if ("found" in seen) return seen.found;
    if (nowMs() >= end)
      throw new WaitRanOut(`${what}: not within ${deadlineMs / 1_000} s: ${seen.missing}${await gatherEvidence()}`);
    await pause(limits.everyMs);
  }
}
