/**
 * Helpers for waiting, polling and retrying. Each ends at once when its signal is aborted, and none rejects because of
 * that.
 */
import { setTimeout } from "node:timers/promises";
import type { Deadline } from "./deadline.ts";

interface PauseOptions {
  signal?: AbortSignal | undefined;
  /** With `false` the wait does not keep the process alive. */
  ref?: boolean;
}

export interface PollOptions extends PauseOptions {
  /** The pause after each attempt. With 0 the next attempt follows at once, before any other event is handled. */
  everyMs: number | ((attemptIndex: number) => number);
  /**
   * Checked after each attempt, so the last attempt may start up to one pause after it has expired. It may be restarted
   * meanwhile.
   */
  deadline?: Deadline;
  /** The maximum number of attempts. */
  times?: number;
  /** Checked after each pause. Polling ends if it returns false. */
  asLongAs?: () => boolean;
}

type Falsy = false | null | undefined | void | 0 | "";

/** `attemptIndex` is 0 for the first attempt. */
export type PollAttempt<T> = (attemptIndex: number) => T | Falsy | Promise<T | Falsy>;

type UnlimitedPollOptions = Pick<PollOptions, "everyMs" | "ref"> &
  Partial<Record<"deadline" | "signal" | "times" | "asLongAs", never>>;

export async function pause(ms: number, { signal, ref = true }: PauseOptions = {}): Promise<void> {
  await setTimeout(ms, undefined, { signal, ref }).catch(() => {});
}

/**
 * Calls `attempt` at once, and again after each pause, until it returns a truthy value. Resolves with that value, or
 * with undefined once a limit in `options` is reached. Rejects if `attempt` does.
 */
export function until<T>(options: UnlimitedPollOptions, attempt: PollAttempt<T>): Promise<T>;
export function until<T>(options: PollOptions, attempt: PollAttempt<T>): Promise<T | undefined>;
export async function until<T>(options: PollOptions, attempt: PollAttempt<T>): Promise<T | undefined> {
  const { everyMs, deadline, times } = options;
  for (let attemptIndex = 0; ; attemptIndex += 1) {
    const found = await attempt(attemptIndex);
    if (found) return found;
    if (deadline?.isExpired || attemptIndex + 1 === times) return undefined;
    const ms = typeof everyMs === "number" ? everyMs : everyMs(attemptIndex);
    if (ms > 0) await pause(ms, options);
    if (!shouldContinue(options)) return undefined;
  }
}

/** Calls `work` at once, and again after each pause, until a limit in `options` is reached. Rejects if `work` does. */
export async function repeat(options: PollOptions, work: (attemptIndex: number) => unknown): Promise<void> {
  if (shouldContinue(options)) await until(options, async (attemptIndex) => void (await work(attemptIndex)));
}

/** Calls `work` again after each error for which `isTransient` is true. Rejects with the last error. */
export async function retry<T>(
  options: PollOptions,
  work: (attemptIndex: number) => Promise<T>,
  isTransient: (error: Error) => boolean | Promise<boolean>,
): Promise<T> {
  let last: unknown;
  const done = await until(options, async (attemptIndex) => {
    try {
      return { value: await work(attemptIndex) };
    } catch (error) {
      if (!(await isTransient(error as Error))) throw error;
      last = error;
      return null;
    }
  });
  if (!done) throw last;
  return done.value;
}

/** Settles like `pending`, and until then calls `work` after each pause. Rejects if `work` does. */
export async function pollWhilePending<T>(pending: Promise<T>, everyMs: number, work: () => unknown): Promise<T> {
  const settled = new AbortController();
  pending.finally(() => settled.abort()).catch(() => {});
  await until({ everyMs, signal: settled.signal }, async (attemptIndex) => attemptIndex > 0 && void (await work()));
  return pending;
}

function shouldContinue({ signal, asLongAs }: PollOptions): boolean {
  return !signal?.aborted && (asLongAs?.() ?? true);
}
