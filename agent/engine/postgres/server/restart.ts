/**
 * Restarts a read-only server at an operator's request, for a new minor version or for settings that need a restart.
 */
import { assertNotCancelled, Refusal } from "../../refusal.ts";
import { withCleanupWatchdog } from "./cleanup-command.ts";
import type { Control } from "../connection/control.ts";
import { stopCleanly } from "./stop.ts";
import { assertStartable } from "./start-refusal.ts";
import { startServer } from "./start.ts";

const STOP_IDLE_MS = 50_000;
const CHECKPOINT_TIMEOUT_MS = 30_000;
const QUERY_TIMEOUT_MS = 5_000;

/**
 * Shuts the server down cleanly and starts it again, or just starts it if it is down. Throws a Refusal on failure,
 * after which the server may be down. Spec: RESTART-1
 */
export async function restart(control: Control & { onExit: () => void }): Promise<void> {
  const { connection, options, deadline } = control;
  await assertReadOnly(control);
  assertStartable(options);
  // A checkpoint shortens the shutdown. If it fails, the shutdown only takes longer.
  const checkpoint = connection.queryWithin("CHECKPOINT", Math.min(CHECKPOINT_TIMEOUT_MS, deadline.remainingMs));
  await withCleanupWatchdog(options, checkpoint).catch(() => {});
  await stopAndStart(control);
  await assertReadOnly(control);
}

/** Restarts a server that is known to be a standby, without running any query. */
export async function stopAndStart(control: Control & { onExit: () => void }): Promise<void> {
  const { options, deadline } = control;
  assertStartable(options);
  assertNotCancelled(control);
  const stopped = await withCleanupWatchdog(
    options,
    stopCleanly(options.dataDirectory, { idleMs: STOP_IDLE_MS, deadline }),
  );
  if (!stopped.ok) throw new Refusal(stopped.code, stopped.detail);
  const started = await startServer(control);
  if (!started.ok) throw new Refusal(started.code, started.detail);
}

/**
 * Throws if the server accepts writes. One that does not respond is restarted anyway, because the agent always starts
 * it read-only.
 */
async function assertReadOnly({ connection, deadline }: Control): Promise<void> {
  const waitMs = Math.min(QUERY_TIMEOUT_MS, deadline.remainingMs);
  const rows = await connection.queryWithin("SELECT pg_is_in_recovery() AS in_recovery", waitMs).catch(() => []);
  if (rows[0]?.["in_recovery"] !== false) return;
  throw new Refusal("writable", "the server accepts writes: it is not restarted in place");
}
