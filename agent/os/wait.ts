/** The agent's waits. Each ends at once when its signal is aborted, and none rejects for that. */
import { setTimeout } from "node:timers/promises";
import type { Deadline } from "./deadline.ts";

interface Pausing {
  signal?: AbortSignal | undefined;
  /** With `false` the wait does not keep the process alive. */
  ref?: boolean;
}

export interface Patience extends Pausing {
  /** The pause between the end of one attempt and the next. */
  everyMs: number;
  /** May begin again meanwhile. */
  deadline?: Deadline;
}

type Falsy = false | null | undefined | void | 0 | "";

export async function pause(ms: number, { signal, ref = true }: Pausing = {}): Promise<void> {
  await setTimeout(ms, undefined, { signal, ref }).catch(() => {});
}

/**
 * Calls `attempt` at once, and again after each pause, until it returns a truthy value. Resolves with that value, or with
 * undefined once the deadline is over or the signal is aborted. Rejects if `attempt` does.
 */
export async function until<T>(
  patience: Patience,
  attempt: () => T | Falsy | Promise<T | Falsy>,
): Promise<T | undefined> {
  const { everyMs, deadline, signal } = patience;
  for (;;) {
    const found = await attempt();
    if (found) return found;
    if (deadline?.isOver) return undefined;
    await pause(everyMs, patience);
    if (signal?.aborted) return undefined;
  }
}

/** Calls `work` at once, and again after each pause, until the signal is aborted. Rejects if `work` does. */
export async function repeat(patience: Patience, work: () => unknown): Promise<void> {
  if (!patience.signal?.aborted) await until(patience, async () => void (await work()));
}
