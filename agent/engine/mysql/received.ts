/**
 * Has a replica apply what it has received. MySQL keeps that across a restart and a crash of the server, and goes on where it was.
 */
import { basename } from "node:path";
import { Refusal } from "../host/refusal.ts";
import { quoted, textOf } from "../mariadb/connection/connection.ts";
import { ask, type Control, untilNextLook } from "../mariadb/control.ts";
import { delayWords, stopDelayed } from "../mariadb/replication/delay.ts";
import { replicaStatus } from "../mariadb/replication/replica-status.ts";
import type { Receiving } from "../mariadb/replication/take-tail.ts";
import { countOf, type GtidSet, parseGtidSet, without } from "./gtid.ts";

/** Fails with `not-applied`, `not-in-time`. */
async function applyReceived(control: Control, onProgress = async () => {}): Promise<void> {
  const status = await replicaStatus((sql) => ask(control, sql));
  const received = parseGtidSet(textOf(status?.["Retrieved_Gtid_Set"]));
  if (without(received, await executedOf(control)).size === 0) return;
  if (status?.["Slave_SQL_Running"] !== "Yes") await ask(control, "START REPLICA SQL_THREAD");
  await until(control, (executed) => without(received, executed).size === 0, onProgress);
}

/** Applies a relay log from the event that begins at `position`. */
async function applyFrom(control: Control, file: string, position: number): Promise<void> {
  const place = `RELAY_LOG_FILE = ${quoted(basename(file))}, RELAY_LOG_POS = ${position}`;
  const { ended } = delayWords(control, "SOURCE_DELAY");
  await ask(control, `CHANGE REPLICATION SOURCE TO SOURCE_AUTO_POSITION = 0, ${place}${ended}`);
  await ask(control, "START REPLICA SQL_THREAD");
}

/** The server skips what it has applied already. */
async function endDelay(control: Control): Promise<void> {
  const status = await stopDelayed(control);
  if (status) await applyFrom(control, textOf(status["Relay_Log_File"]), Number(status["Relay_Log_Pos"]));
}

async function until(
  control: Control,
  isThere: (executed: GtidSet) => boolean,
  onProgress: () => Promise<void>,
): Promise<void> {
  while (!isThere(await executedOf(control))) {
    const status = await replicaStatus((sql) => ask(control, sql));
    const error = Number(status?.["Last_SQL_Errno"] ?? 0);
    if (error !== 0) throw new Refusal("not-applied", `${error} ${textOf(status?.["Last_SQL_Error"])}`);
    if (status?.["Slave_SQL_Running"] === "Yes") await onProgress();
    await untilNextLook(control, "what was received to be applied");
  }
}

export async function executedOf(control: Control): Promise<GtidSet> {
  const [row] = await ask(control, "SELECT @@global.gtid_executed AS value");
  return parseGtidSet(textOf(row?.["value"]));
}

export const RECEIVING: Receiving = {
  endDelay,
  applyReceived,
  applyFrom,
  untilApplied: (control, end, onProgress) => until(control, (executed) => countOf(executed) >= end, onProgress),
  // Without LOCAL the statement itself is written to the binary log.
  rotate: "FLUSH LOCAL RELAY LOGS",
};
