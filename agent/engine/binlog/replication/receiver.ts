/** Stops a replica's I/O thread, and adopts a running primary. */
import { processSeen } from "../../../os/processes.ts";
import { interruptThread } from "../../../os/threads.ts";
import { meanwhile } from "../../../os/wait.ts";
import { Refusal } from "../../refusal.ts";
import { ask, type Control, isReadOnly, mustBeReadOnly } from "../control.ts";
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
  if (isRunning) await mustBeReadOnly(control, "the server is a primary: it has no replication source");
  updateMetadata(control.options.dataDirectory, { upstream: null });
  // A stopped server receives nothing, and without an upstream in the metadata it will not after a start either.
  if (isRunning) await stopReceiving(control);
}

export async function stopReceiving(control: Control): Promise<void> {
  const status = await replicaStatus((sql) => ask(control, sql));
  if (!status) return;
  const stopped = ask(control, "STOP REPLICA IO_THREAD");
  const isMariadb = "Using_Gtid" in status;
  await (isMariadb
    ? meanwhile(stopped, INTERRUPT_EVERY_MS, () => interruptConnecting(control).catch(() => {}))
    : stopped);
}

/**
 * On MariaDB 11.8, STOP REPLICA waits for an I/O thread that is connecting. If the upstream's host has lost power, that
 * takes `slave_net_timeout`, so the thread is interrupted. Spec: FREEZE-2
 */
async function interruptConnecting({ apart, options }: Control): Promise<void> {
  const threads = await apart((connection) => connection.ask(CONNECTING_SQL, INTERRUPT_EVERY_MS));
  const pid = processSeen(options.dataDirectory);
  if (pid !== null) for (const { tid } of threads) interruptThread(pid, Number(tid));
}

/** Takes over a running primary without touching its sessions. Fails with `in-recovery`. Spec: OPEN-6 */
export async function adopt(control: Control): Promise<void> {
  if (await isReadOnly(control)) throw new Refusal("in-recovery", "the server is not a primary: promote it instead");
  // Leftover settings of an old upstream would make the primary's own writes look like those of a replica.
  const left = await replicaStatus((sql) => ask(control, sql));
  if (left?.["Slave_IO_Running"] === "No" && left["Slave_SQL_Running"] === "No")
    await ask(control, "RESET REPLICA ALL");
}
