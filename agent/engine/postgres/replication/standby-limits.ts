/**
 * Restarts a standby whose settings for connections and locks are lower than its primary's. Such a standby stops
 * applying the log: up to version 13 the server ends, since then it pauses until it is restarted. It can neither be
 * promoted nor read from for long.
 */
import { Refusal } from "../../refusal.ts";
import { type Control, askOne } from "../connection/control.ts";
import { stopInOrder } from "../server/stop.ts";
import { assertStartable } from "../server/start-refusal.ts";
import { startServer } from "../server/start.ts";
import { requiredSettings } from "../files/control-file.ts";

/** A clean stop leaves less log to be read again. */
const STOP_IDLE_MS = 10_000;

/**
 * Restarts such a standby, which raises its settings to the primary's. Leaves every other server alone. Throws a
 * Refusal.
 */
export async function raiseStandbyLimits(control: Control & { onExit: () => void }): Promise<void> {
  const lacking = await standbyLimitsTooLow(control);
  if (lacking === "") return;
  control.options.log.warn({ lacking }, "the server is restarted with more: it does not replay its primary's WAL");
  await restartStandby(control);
}

/** Restarts a standby that replays nothing until then. Throws a Refusal. */
export async function restartStandby(control: Control & { onExit: () => void }): Promise<void> {
  const { options, deadline } = control;
  assertStartable(options);
  const stopped = await stopInOrder(options.dataDirectory, { idleMs: STOP_IDLE_MS, deadline });
  if (!stopped.ok) throw new Refusal(stopped.code, stopped.detail);
  const started = await startServer(control);
  if (!started.ok) throw new Refusal(started.code, started.detail);
}

/** These settings with both values, for people; empty where they are not why the replay does not advance. */
export async function standbyLimitsTooLow(control: Control): Promise<string> {
  const required = Object.entries(requiredSettings(control.options.dataDirectory) ?? {});
  const columns = required.map(([name]) => `current_setting('${name}')::int AS ${name}`);
  const own = await askOne(control, `SELECT ${["pg_is_in_recovery() AS in_recovery", ...columns].join(", ")}`);
  const lower = required.filter(([name, value]) => own["in_recovery"] === true && Number(own[name]) < value);
  return lower.map(([name, value]) => `${name} is ${String(own[name])}, the primary's is ${value}`).join("; ");
}
