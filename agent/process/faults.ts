/**
 * Confines an unexpected error to the session or task in which it occurred, so that the process survives. A periodic
 * task that has ended in this way begins again only with the next agent. Spec: PROC-1
 */
import { redactPasswords } from "#shared/domain/secret-text.ts";

/** Logging is rate-limited, because a client may be able to trigger the same error repeatedly. */
const LOG_EVERY_MS = 1_000;
const MAX_STACK_CHARS = 4_000;

interface FaultLog {
  error: (fields: object, message: string) => void;
}

class FatalError extends Error {}

let log: FaultLog | null = null;
let count = 0;
let loggedMs = Number.NEGATIVE_INFINITY;

/** From now on the process logs and counts uncaught errors, and keeps running. Only `crash` ends it. */
export function surviveFaults(faultLog: FaultLog): void {
  log = faultLog;
  process.on("uncaughtException", (error) => {
    if (!(error instanceof FatalError)) return reportFault("a background task", error);
    faultLog.error({ error: formatStack(error.cause) }, "internal error: the process exits");
    process.exit(1);
  });
}

/**
 * Logs and counts an unexpected error. If `surviveFaults` was not called, the error is rethrown as uncaught, so that no
 * test misses it.
 */
export function reportFault(where: string, error: unknown): void {
  if (!log) return crash(error);
  count += 1;
  if (performance.now() - loggedMs < LOG_EVERY_MS) return;
  loggedMs = performance.now();
  log.error({ error: formatStack(error), faults: count }, `internal error in ${where}: please report it`);
}

/** Runs `work`. If it throws, reports the error and returns undefined. */
export function contain<T>(where: string, work: () => T): T | undefined {
  try {
    return work();
  } catch (error) {
    reportFault(where, error);
    return undefined;
  }
}

/** Ends the process, so that it is restarted. Use it for an error in work without which the process is useless. */
export function crash(cause: unknown): void {
  process.nextTick(() => {
    throw new FatalError(String(cause), { cause });
  });
}

export function faultCount(): number {
  return count;
}

function formatStack(error: unknown): string {
  return redactPasswords(((error instanceof Error && error.stack) || String(error)).slice(0, MAX_STACK_CHARS));
}
