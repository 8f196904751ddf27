/** What is watched while a tool runs. */
import { Refusal } from "../engine/refusal.ts";
import { Deadline } from "../os/deadline.ts";
import { pause, repeat } from "../os/wait.ts";

/** Ends the work by throwing a Refusal. Any other error only means that it could not look this time. */
export type Guard = (signal: AbortSignal) => Promise<void>;

const CHECK_EVERY_MS = 1_000;

/** Each guard has a loop of its own, because one may hang with its disk. Rejects with the reason of an abort, if there was one. */
export async function guarded<T>(
  outer: AbortSignal,
  guards: readonly Guard[],
  work: (signal: AbortSignal) => Promise<T>,
): Promise<T> {
  const ending = new AbortController();
  const signal = AbortSignal.any([outer, ending.signal]);
  const watch = async (guard: Guard): Promise<void> => {
    await pause(CHECK_EVERY_MS, { signal });
    await repeat({ everyMs: CHECK_EVERY_MS, signal }, () =>
      guard(signal).catch((error: unknown) => error instanceof Refusal && ending.abort(error)),
    );
  };
  for (const guard of guards) void watch(guard);
  try {
    return await work(signal);
  } catch (error) {
    throw signal.aborted ? signal.reason : error;
  } finally {
    ending.abort();
  }
}

export function timeGuard(deadline: Deadline, detail: string): Guard {
  return async () => {
    if (deadline.isOver) throw new Refusal("not-in-time", detail);
  };
}

/**
 * A tool that hangs while it holds its lock would stop all writes, and no failover would follow. Clients may give up and
 * come again, so any waiting statement counts.
 * Spec: BACKUP-2
 */
export function lockGuard(isBlocking: () => Promise<boolean>, timeoutMs: number): Guard {
  let timeout: Deadline | null = null;
  return async () => {
    timeout = (await isBlocking()) ? (timeout ?? new Deadline(timeoutMs)) : null;
    if (timeout?.isOver !== true) return;
    const remedy = "back up when no long DDL runs, or raise server.backup_lock_timeout_ms";
    throw new Refusal("blocks-writes", `statements have waited ${timeoutMs} ms for the backup's lock: ${remedy}`);
  };
}
