/** Stops a replica's I/O thread, and adopts a running primary. */
import { tryFindServerProcess } from "../../../os/processes.ts";
import { interruptThread } from "../../../os/threads.ts";
import { pollWhilePending } from "../../../os/wait.ts";
import { Refusal } from "../../refusal.ts";
import { runQuery, type Control, isReadOnly, assertReadOnly } from "../control.ts";
import { updateMetadata } from "../server/metadata.ts";
import { replicaStatus } from "./status.ts";

export const ALREADY_PRIMARY = "the server accepts writes: fence it and start it first";

const INTERRUPT_EVERY_MS = 500;
const CONNECTING_SQL = `SELECT tid AS tid FROM information_schema.processlist
  WHERE user = 'system user' AND (state LIKE 'Connecting%' OR state LIKE 'Reconnecting%')`;

/**
 * Stops receiving from the upstream, in a way that survives a restart. The relay log is still applied. Spec: FREEZE-2
 */
export async function freeze(control: Control, isRunning: boolean): Promise<void> {
  if (isRunning) await assertReadOnly(control, "the server is a primary: it has no replication source");
  updateMetadata(control.options.dataDirectory, { upstream: null });
  // A stopped server receives nothing, and without an upstream in the metadata it will not after a start either.
  if (isRunning) await stopReceiving(control);
}

export async function stopReceiving(control: Control): Promise<void> {
  const status = await replicaStatus((sql) => runQuery(control, sql));
  if (!status) return;
  const stopped = runQuery(control, "STOP REPLICA IO_THREAD");
  const isMariadb = "Using_Gtid" in status;
  await (isMariadb
    ? pollWhilePending(stopped, INTERRUPT_EVERY_MS, () => interruptConnecting(control).catch(() => {}))
    : stopped);
}

/**
 * On MariaDB 11.8, STOP REPLICA waits for an I/O thread that is connecting. If the upstream's host has lost power, that
 * takes `slave_net_timeout`, so the thread is interrupted. Spec: FREEZE-2
 */
async function interruptConnecting({ withExtraConnection, options }: Control): Promise<void> {
  const threads = await withExtraConnection((connection) => connection.query(CONNECTING_SQL, INTERRUPT_EVERY_MS));
  const pid = tryFindServerProcess(options.dataDirectory);
  if (pid !== null) for (const { tid } of threads) interruptThread(pid, Number(tid));
}

/** Takes over a running primary without touching its sessions. Fails with `in-recovery`. Spec: OPEN-6 */
export async function adopt(control: Control): Promise<void> {
  if (await isReadOnly(control)) throw new Refusal("in-recovery", "the server is not a primary: promote it instead");
  // Leftover settings of an old upstream would make the primary's own writes look like those of a replica.
  const status = await replicaStatus((sql) => runQuery(control, sql));
  if (status?.["Slave_IO_Running"] === "No" && status["Slave_SQL_Running"] === "No")
    await runQuery(control, "RESET REPLICA ALL");
}
