/**
 * Makes a replica apply the transactions that it has received. MySQL keeps its relay log across a restart or a crash,
 * and resumes where it stopped.
 */
import { basename } from "node:path";
import { isServerError, quoteString, type Row, columnText } from "../binlog/connection/connection.ts";
import { runQuery, type Control } from "../binlog/control.ts";
import { awaitApplier } from "../binlog/replication/applied.ts";
import { stopIfDelayed } from "../binlog/replication/delay.ts";
import { forChannel, replicaStatus } from "../binlog/replication/status.ts";
import type { RelayLogApplier, RelayLogPosition } from "../binlog/replication/take-tail.ts";
import { stopApplier } from "./applier.ts";
import { countGtids, type GtidSet, parseGtidSet, difference } from "./gtid.ts";

/**
 * Resolves when everything received is applied. Starts the SQL thread if necessary. Fails with `not-applied`,
 * `not-in-time`.
 */
export async function applyReceived(control: Control, onProgress = async () => {}): Promise<void> {
  const status = await replicaStatus((sql) => runQuery(control, sql));
  const received = parseGtidSet(columnText(status?.["Retrieved_Gtid_Set"]));
  if (difference(received, await readExecuted(control)).size === 0) return;
  if (status?.["Slave_SQL_Running"] !== "Yes") await runQuery(control, "START REPLICA SQL_THREAD");
  await waitUntilExecuted(control, (executed) => difference(received, executed).size === 0, onProgress);
}

/** Like `applyReceived`, but ignores the replica's delay. The server skips what it has already applied. */
export async function applyAtOnce(control: Control, onProgress: () => Promise<void>): Promise<void> {
  if (await stopIfDelayed(control, onProgress)) {
    const status = await replicaStatus((sql) => runQuery(control, sql));
    const location = { file: columnText(status?.["Relay_Log_File"]), position: Number(status?.["Relay_Log_Pos"]) };
    await applyFrom(control, location).catch((error: unknown) => {
      // A server with `GTID_ONLY` rejects a file position, so its delay has to be waited out. It cannot take a dead
      // primary's tail either. Spec: CHOOSE-8
      if (!isServerError(error)) throw error;
    });
  }
  await applyReceived(control, onProgress);
}

async function applyFrom(control: Control, { file, position }: RelayLogPosition): Promise<void> {
  const location = `RELAY_LOG_FILE = ${quoteString(basename(file))}, RELAY_LOG_POS = ${position}`;
  const channel = forChannel(await replicaStatus((sql) => runQuery(control, sql)));
  await runQuery(
    control,
    `CHANGE REPLICATION SOURCE TO SOURCE_AUTO_POSITION = 0, SOURCE_DELAY = 0, ${location} ${channel}`,
  );
  await runQuery(control, "START REPLICA SQL_THREAD");
}

function waitUntilExecuted(
  control: Control,
  isReached: (executed: GtidSet) => boolean,
  onProgress: () => Promise<void>,
): Promise<void> {
  return awaitApplier(control, async () => isReached(await readExecuted(control)), onProgress);
}

export async function hasApplied(control: Control, replica: Row | undefined): Promise<boolean> {
  return difference(parseGtidSet(columnText(replica?.["Retrieved_Gtid_Set"])), await readExecuted(control)).size === 0;
}

export async function readExecuted(control: Control): Promise<GtidSet> {
  const [row] = await runQuery(control, "SELECT @@global.gtid_executed AS value");
  return parseGtidSet(columnText(row?.["value"]));
}

export const RECEIVING: RelayLogApplier = {
  applyAtOnce,
  stop: stopApplier,
  applyFrom,
  untilApplied: (control, end, onProgress) =>
    waitUntilExecuted(control, (executed) => countGtids(executed) >= end, onProgress),
  // Without LOCAL the statement itself is written to the binary log.
  rotate: "FLUSH LOCAL RELAY LOGS",
};
