/** Polling for the console and the self-hosted coordinator's runtime, which may not import `agent/os/wait.ts`. */
import { setTimeout } from "node:timers/promises";

export interface PollOptions<T> {
  /** Returns true for the result that ends the polling. */
  until: (result: T) => boolean;
  /** The pause between two attempts. */
  intervalMs: number | ((result: T) => number);
  /**
   * The deadline, by `performance.now()`. It is checked only after each attempt, so the last attempt may start up to
   * one pause after it.
   */
  endMs?: number;
  maxAttempts?: number;
  /**
   * Aborting it cuts the pauses short, but does not end the polling. For that, the next attempt must throw or satisfy
   * `until`, as a request with the same signal does by throwing. This lets each command report an interruption in its
   * own words.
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
