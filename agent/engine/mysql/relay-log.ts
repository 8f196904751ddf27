/**
 * Makes a replica apply the transactions that it has received. MySQL keeps its relay log across a restart or a crash,
 * and resumes where it stopped.
 */
import { basename } from "node:path";
import { isServerRefusal, quoted, type Row, textOf } from "../binlog/connection/connection.ts";
import { ask, type Control } from "../binlog/control.ts";
import { awaitApplier } from "../binlog/replication/applied.ts";
import { stopIfDelayed } from "../binlog/replication/delay.ts";
import { forChannel, replicaStatus } from "../binlog/replication/status.ts";
import type { Receiving, RelayPlace } from "../binlog/replication/take-tail.ts";
import { stopApplier } from "./applier.ts";
import { countOf, type GtidSet, parseGtidSet, without } from "./gtid.ts";

/** Fails with `not-applied`, `not-in-time`. */
export async function applyReceived(control: Control, onProgress = async () => {}): Promise<void> {
  const status = await replicaStatus((sql) => ask(control, sql));
  const received = parseGtidSet(textOf(status?.["Retrieved_Gtid_Set"]));
  if (without(received, await executedOf(control)).size === 0) return;
  if (status?.["Slave_SQL_Running"] !== "Yes") await ask(control, "START REPLICA SQL_THREAD");
  await untilExecuted(control, (executed) => without(received, executed).size === 0, onProgress);
}

/** Like `applyReceived`, but ignores the replica's delay. The server skips what it has already applied. */
export async function applyAtOnce(control: Control, onProgress: () => Promise<void>): Promise<void> {
  if (await stopIfDelayed(control, onProgress)) {
    const status = await replicaStatus((sql) => ask(control, sql));
    const place = { file: textOf(status?.["Relay_Log_File"]), position: Number(status?.["Relay_Log_Pos"]) };
    await applyFrom(control, place).catch((error: unknown) => {
      // A server with `GTID_ONLY` rejects a file position, so its delay has to be waited out.
      if (!isServerRefusal(error)) throw error;
    });
  }
  await applyReceived(control, onProgress);
}

async function applyFrom(control: Control, { file, position }: RelayPlace): Promise<void> {
  const place = `RELAY_LOG_FILE = ${quoted(basename(file))}, RELAY_LOG_POS = ${position}`;
  const channel = forChannel(await replicaStatus((sql) => ask(control, sql)));
  await ask(control, `CHANGE REPLICATION SOURCE TO SOURCE_AUTO_POSITION = 0, SOURCE_DELAY = 0, ${place} ${channel}`);
  await ask(control, "START REPLICA SQL_THREAD");
}

function untilExecuted(
  control: Control,
  isThere: (executed: GtidSet) => boolean,
  onProgress: () => Promise<void>,
): Promise<void> {
  return awaitApplier(control, async () => isThere(await executedOf(control)), onProgress);
}

export async function hasApplied(control: Control, replica: Row | undefined): Promise<boolean> {
  return without(parseGtidSet(textOf(replica?.["Retrieved_Gtid_Set"])), await executedOf(control)).size === 0;
}

export async function executedOf(control: Control): Promise<GtidSet> {
  const [row] = await ask(control, "SELECT @@global.gtid_executed AS value");
  return parseGtidSet(textOf(row?.["value"]));
}

export const RECEIVING: Receiving = {
  applyAtOnce,
  stop: stopApplier,
  applyFrom,
  untilApplied: (control, end, onProgress) =>
    untilExecuted(control, (executed) => countOf(executed) >= end, onProgress),
  // Without LOCAL the statement itself is written to the binary log.
  rotate: "FLUSH LOCAL RELAY LOGS",
};
