/** From version 19 on, `wal_sender_shutdown_timeout` limits how long a clean stop waits for the replicas. */

/** The shutdown in a switch finishes within this time, so a timeout of at least this length is harmless. */
const MIN_TIMEOUT_MS = 10_000;

export const LAST_WAL_WARNING =
  "a clean stop can end before the replicas have its last WAL, and a switch is then undone";

/**
 * Whether the timeout is short enough to cut off the last WAL. A value of -1 waits without a limit, and 0 does not wait
 * at all.
 */
export function cutsLastWal(timeoutMs: string): boolean {
  return Number(timeoutMs) >= 0 && Number(timeoutMs) < MIN_TIMEOUT_MS;
}
