/**
 * Restarts a standby whose limits, such as `max_connections` or `max_locks_per_transaction`, are lower than its
 * primary's. Such a standby stops replaying WAL: up to version 13 it shuts down, and later versions pause until they
 * are restarted. It cannot be promoted, and is soon too stale to read from. Spec: OPEN-4
 */
import { Refusal } from "../../refusal.ts";
import { type Control, queryOne } from "../connection/control.ts";
import { stopCleanly } from "../server/stop.ts";
import { assertStartable } from "../server/start-refusal.ts";
import { startServer } from "../server/start.ts";
import { readRequiredSettings } from "../files/control-file.ts";

/** A clean shutdown is worth waiting for, because it leaves less WAL to replay at the next start. */
const STOP_IDLE_MS = 10_000;

/**
 * Restarts the standby if its limits are too low, because the start raises them to the primary's. Does nothing
 * otherwise. Throws a Refusal.
 */
export async function raiseStandbyLimits(control: Control & { onExit: () => void }): Promise<void> {
  const tooLow = await standbyLimitsTooLow(control);
  if (tooLow === "") return;
  control.options.log.warn(
    { lacking: tooLow },
    "the server is restarted with more: it does not replay its primary's WAL",
  );
  await restartStandby(control);
}

/** Restarts a standby whose replay cannot continue without a restart. Throws a Refusal. */
export async function restartStandby(control: Control & { onExit: () => void }): Promise<void> {
  const { options, deadline } = control;
  assertStartable(options);
  const stopped = await stopCleanly(options.dataDirectory, { idleMs: STOP_IDLE_MS, deadline });
  if (!stopped.ok) throw new Refusal(stopped.code, stopped.detail);
  const started = await startServer(control);
  if (!started.ok) throw new Refusal(started.code, started.detail);
}

/**
 * Describes each limit that is lower than the primary's, with both values. Returns an empty string if there is none.
 */
export async function standbyLimitsTooLow(control: Control): Promise<string> {
  const required = Object.entries(readRequiredSettings(control.options.dataDirectory) ?? {});
  const columns = required.map(([name]) => `current_setting('${name}')::int AS ${name}`);
  const own = await queryOne(control, `SELECT ${["pg_is_in_recovery() AS in_recovery", ...columns].join(", ")}`);
  const lower = required.filter(([name, value]) => own["in_recovery"] === true && Number(own[name]) < value);
  return lower.map(([name, value]) => `${name} is ${String(own[name])}, the primary's is ${value}`).join("; ");
}
