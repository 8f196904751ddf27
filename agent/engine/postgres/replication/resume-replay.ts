/** Ends a pause of a standby's replay, for a failover that needs all of its WAL applied. Spec: CHOOSE-8 */
import { Refusal } from "../../refusal.ts";
import { type Control, queryOne } from "../connection/control.ts";
import { RECOVERY_TARGET_SETTINGS } from "../server/recovery-target.ts";
import { standbyLimitsTooLow } from "./standby-limits.ts";

const TARGET_SQL = `
  SELECT min(name) AS target FROM pg_settings
  WHERE name = ANY ('{${RECOVERY_TARGET_SETTINGS.join()}}') AND setting <> ''`;

/**
 * Fails with `replay-paused` if only a restart can end the pause. If replay were resumed, a standby whose limits are too
 * low would shut down, and one at a recovery target would promote itself without the rest of the WAL.
 */
export async function resumeReplay(control: Control): Promise<void> {
  const tooLow = await standbyLimitsTooLow(control);
  if (tooLow !== "") throw replayPaused(`${tooLow}: its next start raises that`);
  const { target } = await queryOne(control, TARGET_SQL);
  if (typeof target === "string") throw replayPaused(`${target} is set: its next start clears that`);
  await queryOne(control, "SELECT pg_wal_replay_resume()");
}

export function replayPaused(reason: string): Refusal {
  return new Refusal("replay-paused", `WAL is not replayed: ${reason}`);
}
