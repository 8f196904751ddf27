/**
 * Helpers for waiting, polling and retrying. Each ends at once when its signal is aborted, and none rejects because of
 * that.
 */
import { setTimeout } from "node:timers/promises";
import type { Deadline } from "./deadline.ts";

interface Pausing {
  signal?: AbortSignal | undefined;
  /** With `false` the wait does not keep the process alive. */
  ref?: boolean;
}

export interface Patience extends Pausing {
  /** The pause after each attempt. With 0 the next attempt follows at once, before any other event is handled. */
  everyMs: number | ((before: number) => number);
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
export type Attempt<T> = (before: number) => T | Falsy | Promise<T | Falsy>;

type Endless = Pick<Patience, "everyMs" | "ref"> & Partial<Record<"deadline" | "signal" | "times" | "asLongAs", never>>;

export async function pause(ms: number, { signal, ref = true }: Pausing = {}): Promise<void> {
  await setTimeout(ms, undefined, { signal, ref }).catch(() => {});
}

/**
 * Calls `attempt` at once, and again after each pause, until it returns a truthy value. Resolves with that value, or
 * with undefined once a limit in `options` is reached. Rejects if `attempt` does.
 */
export function until<T>(patience: Endless, attempt: Attempt<T>): Promise<T>;
export function until<T>(patience: Patience, attempt: Attempt<T>): Promise<T | undefined>;
export async function until<T>(patience: Patience, attempt: Attempt<T>): Promise<T | undefined> {
  const { everyMs, deadline, times } = patience;
  for (let before = 0; ; before += 1) {
    const found = await attempt(before);
    if (found) return found;
    if (deadline?.isOver || before + 1 === times) return undefined;
    const ms = typeof everyMs === "number" ? everyMs : everyMs(before);
    if (ms > 0) await pause(ms, patience);
    if (!isWanted(patience)) return undefined;
  }
}

/** Calls `work` at once, and again after each pause, until a limit in `options` is reached. Rejects if `work` does. */
export async function repeat(patience: Patience, work: (before: number) => unknown): Promise<void> {
  if (isWanted(patience)) await until(patience, async (before) => void (await work(before)));
}

/** Calls `work` again after each error for which `isTransient` is true. Rejects with the last error. */
export async function retry<T>(
  patience: Patience,
  work: (before: number) => Promise<T>,
  isPassing: (error: Error) => boolean | Promise<boolean>,
): Promise<T> {
  let last: unknown;
  const done = await until(patience, async (before) => {
    try {
      return { value: await work(before) };
    } catch (error) {
      if (!(await isPassing(error as Error))) throw error;
      last = error;
      return null;
    }
  });
  if (!done) throw last;
  return done.value;
}

/** Settles like `pending`, and until then calls `work` after each pause. Rejects if `work` does. */
export async function meanwhile<T>(pending: Promise<T>, everyMs: number, work: () => unknown): Promise<T> {
  const settled = new AbortController();
  pending.finally(() => settled.abort()).catch(() => {});
  await until({ everyMs, signal: settled.signal }, async (before) => before > 0 && void (await work()));
  return pending;
}

function isWanted({ signal, asLongAs }: Patience): boolean {
  return !signal?.aborted && (asLongAs?.() ?? true);
}
