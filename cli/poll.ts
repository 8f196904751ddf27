/** Polling for the console and the self-hosted coordinator's runtime, which may not import `agent/os/wait.ts`. */
import { setTimeout } from "node:timers/promises";

export interface PollOptions<T> {
  /** Returns true for the result that ends the polling. */
  until: (result: T) => boolean;
  /** The pause between two attempts. */
  intervalMs: number | ((result: T) => number);
  /** The deadline, by `performance.now()`. It is checked after each attempt, so the last one may begin a pause later. */
  endMs?: number;
  maxAttempts?: number;
  /**
   * Only cuts the pauses short. The next attempt must then throw or satisfy `until`, which lets each command report an
   * interruption in its own words. A request that uses the same signal throws by itself.
   */
  signal?: AbortSignal;
}

/**
 * Calls `attempt` at once, and again after each pause. Returns the last result, also when the time or the attempts have run
 * out, so that the caller can say what is still missing. Rejects if `attempt` does.
 */
export async function poll<T>(attempt: () => T | Promise<T>, options: PollOptions<T>): Promise<T> {
  const { until, intervalMs, endMs = Infinity, maxAttempts = Infinity, signal } = options;
  for (let attempts = 1; ; attempts += 1) {
    const result = await attempt();
    if (until(result) || performance.now() >= endMs || attempts >= maxAttempts) return result;
    await pause(typeof intervalMs === "number" ? intervalMs : intervalMs(result), signal);
  }
}

/** Resolves after `ms`, or as soon as `signal` is aborted. Never rejects. */
export async function pause(ms: number, signal?: AbortSignal): Promise<void> {
  await setTimeout(ms, undefined, { signal }).catch(() => {});
}
