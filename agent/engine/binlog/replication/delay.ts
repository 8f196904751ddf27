/**
 * Handles delayed replicas (`MASTER_DELAY`, `SOURCE_DELAY`). Clients are waiting while a replica is promoted, so it
 * applies its relay log without the delay. The delay is restored when it follows again. Spec: CHOOSE-8
 */
import { assertNotCancelled } from "../../refusal.ts";
import { runQuery, type Control } from "../control.ts";
import { updateMetadata, readMetadata } from "../server/metadata.ts";
import { connectMakingRoom } from "../server/sessions.ts";
import { replicaStatus } from "./status.ts";
import { pollWhilePending } from "../../../os/wait.ts";

/**
 * STOP REPLICA waits for the statement that is being applied. By default, the coordinator cancels the task before this
 * timeout.
 */
const STOP_TIMEOUT_MS = 2 * 3_600_000;
const POLL_EVERY_MS = 20;

/**
 * Stops a delayed replica and stores its delay. Returns false for a replica without a delay. `onProgress` is called
 * until the replica has stopped. The delay is not changed here, because a change without a relay log position would
 * discard the relay log. Spec: CHOOSE-8
 */
export async function stopIfDelayed(control: Control, onProgress: () => Promise<void>): Promise<boolean> {
  const endedDelayS = await readReplicaDelay(control);
  if (endedDelayS === 0) return false;
  updateMetadata(control.options.dataDirectory, { endedDelayS });
  await control.withExtraConnection(async (connection) => {
    await connectMakingRoom(control, connection);
    await pollWhilePending(connection.query("STOP REPLICA", STOP_TIMEOUT_MS), POLL_EVERY_MS, () => {
      assertNotCancelled(control);
      return onProgress();
    });
  });
  control.deadline.restart();
  return true;
}

/**
 * Restores the stored delay on a stopped replica that has applied its relay log. It runs `<statement> <seconds> <end>`.
 * If the operator has set a delay meanwhile, that one stays.
 */
export async function restoreDelay(control: Control, statement: string, end = ""): Promise<void> {
  const { dataDirectory } = control.options;
  const { endedDelayS } = readMetadata(dataDirectory);
  if (endedDelayS === 0) return;
  if ((await readReplicaDelay(control)) === 0) await runQuery(control, `${statement} ${endedDelayS} ${end}`);
  updateMetadata(dataDirectory, { endedDelayS: 0 });
}

export async function readReplicaDelay(control: Control): Promise<number> {
  const status = await replicaStatus((sql) => runQuery(control, sql));
  return Number(status?.["SQL_Delay"] ?? 0);
}
