/** Waits for a replica's SQL thread. */
import { Refusal, waitFor } from "../../refusal.ts";
import { columnText } from "../connection/connection.ts";
import { runQuery, type Control, taskPollOptions } from "../control.ts";
import { describeApplierError } from "./applier-error.ts";
import { replicaStatus } from "./status.ts";

/** Waits until `isDone` returns true. Throws if the SQL thread stops with an error before that. */
export async function awaitApplier(
  control: Control,
  isDone: () => Promise<boolean>,
  onProgress: () => Promise<void>,
): Promise<void> {
  await waitFor("what was received to be applied", taskPollOptions(control), async () => {
    if (await isDone()) return true;
    const status = await replicaStatus((sql) => runQuery(control, sql));
    const error = Number(status?.["Last_SQL_Errno"] ?? 0);
    if (error !== 0)
      throw new Refusal("not-applied", describeApplierError(error, columnText(status?.["Last_SQL_Error"])));
    if (status?.["Slave_SQL_Running"] === "Yes") await onProgress();
    return false;
  });
}
