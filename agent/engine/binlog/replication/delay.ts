/**
 * The delay of a replica (`MASTER_DELAY`, `SOURCE_DELAY`). Clients wait for a replica that is to be promoted, so it applies without its
 * delay. It gets that back when it follows again.
 */
import { assertNotCancelled } from "../../refusal.ts";
import { ask, type Control } from "../control.ts";
import { updateMetadata, readMetadata } from "../server/metadata.ts";
import { connectInTime } from "../server/sessions.ts";
import { replicaStatus } from "./status.ts";
import { meanwhile } from "../../../os/wait.ts";

/** A stop waits for the statement that is being applied. The coordinator calls the task off before this, by default. */
const LONGEST_STOP_MS = 2 * 3_600_000;
const POLL_EVERY_MS = 20;

/**
 * Stops a delayed replica and notes its delay; false for any other. `onProgress` is called until it has stopped. The delay is not
 * changed here: without a place from which to apply, that would discard the relay log.
 * Spec: CHOOSE-8
 */
export async function stopIfDelayed(control: Control, onProgress: () => Promise<void>): Promise<boolean> {
  const endedDelayS = await delayOf(control);
  if (endedDelayS === 0) return false;
  updateMetadata(control.options.dataDirectory, { endedDelayS });
  await control.apart(async (connection) => {
    await connectInTime(control, connection);
    await meanwhile(connection.ask("STOP REPLICA", LONGEST_STOP_MS), POLL_EVERY_MS, () => {
      assertNotCancelled(control);
      return onProgress();
    });
  });
  control.deadline.beginAgain();
  return true;
}

/**
 * For a stopped replica whose relay log is applied. `statement` sets the delay if a number and `end` follow it. A delay that the operator has
 * set meanwhile stays.
 */
export async function restoreDelay(control: Control, statement: string, end = ""): Promise<void> {
  const { dataDirectory } = control.options;
  const { endedDelayS } = readMetadata(dataDirectory);
  if (endedDelayS === 0) return;
  if ((await delayOf(control)) === 0) await ask(control, `${statement} ${endedDelayS} ${end}`);
  updateMetadata(dataDirectory, { endedDelayS: 0 });
}

export async function delayOf(control: Control): Promise<number> {
  const status = await replicaStatus((sql) => ask(control, sql));
  return Number(status?.["SQL_Delay"] ?? 0);
}
