/** Periodic checks that run alongside a backup tool, and can abort it. */
import { Refusal } from "../engine/refusal.ts";
import { Deadline } from "../os/deadline.ts";
import { pause, repeat } from "../os/wait.ts";

/** A guard aborts the work by throwing a Refusal. Any other error only means that it could not check this time. */
export type BackupGuard = (signal: AbortSignal) => Promise<void>;

const CHECK_EVERY_MS = 1_000;

/**
 * Runs `work` under the guards. Each guard has its own loop, because one may hang on its disk. If the work was aborted,
 * this rejects with the abort reason.
 */
export async function runGuarded<T>(
  outerSignal: AbortSignal,
  guards: readonly BackupGuard[],
  work: (signal: AbortSignal) => Promise<T>,
): Promise<T> {
  const abort = new AbortController();
  const signal = AbortSignal.any([outerSignal, abort.signal]);
  const watch = async (guard: BackupGuard): Promise<void> => {
    await pause(CHECK_EVERY_MS, { signal });
    await repeat({ everyMs: CHECK_EVERY_MS, signal }, () =>
      guard(signal).catch((error: unknown) => error instanceof Refusal && abort.abort(error)),
    );
  };
  for (const guard of guards) void watch(guard);
  try {
    return await work(signal);
  } catch (error) {
    throw signal.aborted ? signal.reason : error;
  } finally {
    abort.abort();
  }
}

export function timeGuard(deadline: Deadline, detail: string): BackupGuard {
  return async () => {
    if (deadline.isExpired) throw new Refusal("not-in-time", detail);
  };
}

/**
 * Aborts a backup once statements have been waiting for its lock for `timeoutMs`. A tool that hangs while holding its
 * lock would stop all writes, and no failover would follow. The time counts as long as any statement is waiting,
 * because clients may time out and retry. Spec: BACKUP-2
 */
export function lockGuard(isBlocking: () => Promise<boolean>, timeoutMs: number): BackupGuard {
  let timeout: Deadline | null = null;
  return async () => {
    timeout = (await isBlocking()) ? (timeout ?? new Deadline(timeoutMs)) : null;
    if (timeout?.isExpired !== true) return;
    const remedy = "back up when no long DDL runs, or raise server.backup_lock_timeout_ms";
    throw new Refusal("blocks-writes", `statements have waited ${timeoutMs} ms for the backup's lock: ${remedy}`);
  };
}
