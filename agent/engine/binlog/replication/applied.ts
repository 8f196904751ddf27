/** Waits for a replica's SQL thread. */
import { Refusal, waitFor } from "../../refusal.ts";
import { textOf } from "../connection/connection.ts";
import { ask, type Control, patienceOf } from "../control.ts";
import { replicaStatus } from "./status.ts";

/** Waits until `isDone` returns true. Throws if the SQL thread stops with an error before that. */
export async function awaitApplier(
  control: Control,
  isThere: () => Promise<boolean>,
  onProgress: () => Promise<void>,
): Promise<void> {
  await waitFor("what was received to be applied", patienceOf(control), async () => {
    if (await isThere()) return true;
    const status = await replicaStatus((sql) => ask(control, sql));
    const error = Number(status?.["Last_SQL_Errno"] ?? 0);
    if (error !== 0) throw new Refusal("not-applied", `${error} ${textOf(status?.["Last_SQL_Error"])}`);
    if (status?.["Slave_SQL_Running"] === "Yes") await onProgress();
    return false;
  });
}
