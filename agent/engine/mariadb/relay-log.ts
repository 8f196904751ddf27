/**
 * Makes a replica apply the transactions that it has received, before anything else is done with it.
 *
 * After a restart, the first `START SLAVE` with GTIDs discards the relay log, including the part that is not applied.
 * So that part is applied by file and offset, without GTIDs.
 */
import { existsSync } from "node:fs";
import { basename } from "node:path";
import { Refusal } from "../refusal.ts";
import { type AppliedGtids, type Gtid, findLastCurrentGtid, findLastGtid, parseGtids } from "./gtid.ts";
import { readReceivedAfter } from "./binlog.ts";
import {
  getErrorCode,
  quoteString,
  type Row,
  columnText,
  UPSTREAM_UNREADABLE,
} from "../binlog/connection/connection.ts";
import { runQuery, type Control } from "../binlog/control.ts";
import { awaitApplier } from "../binlog/replication/applied.ts";
import { stopIfDelayed } from "../binlog/replication/delay.ts";
import { findRelayIndex, getRelayLogBasename, replicaStatus } from "../binlog/replication/status.ts";
import type { RelayLogApplier, RelayLogPosition } from "../binlog/replication/take-tail.ts";
import { readMetadata } from "../binlog/server/metadata.ts";

/** Like `applyReceived`, but ignores the replica's delay. */
export async function applyAtOnce(control: Control, onProgress: () => Promise<void>): Promise<void> {
  await stopIfDelayed(control, onProgress);
  await applyReceived(control, { onProgress, keepsDelay: false });
}

interface ApplyOptions {
  /** Called repeatedly while the server is applying. */
  onProgress?: () => Promise<void>;
  keepsDelay?: boolean;
  /**
   * Called before a stopped SQL thread is restarted at the first transaction after the server's last sequence number.
   * It may throw to prevent the restart.
   */
  beforeResuming?: () => Promise<void>;
}

/** Resolves when everything received is applied. Fails with `not-applied`, `not-in-time` or `relay-log-not-found`. */
export async function applyReceived(
  control: Control,
  { onProgress = async () => {}, keepsDelay = true, beforeResuming = async () => {} }: ApplyOptions,
): Promise<void> {
  const status = await replicaStatus((sql) => runQuery(control, sql));
  if (status === undefined) return;
  const applied = await readAppliedSequence(control);
  const gtids = await readApplied(control);
  if (status["Slave_SQL_Running"] === "Yes" && status["Using_Gtid"] !== "No")
    return waitUntilApplied(control, lastReceived(status, gtids)?.sequence ?? 0, onProgress);
  const index = await findRelayIndex(control, status);
  if (index !== null && !existsSync(index)) throw relayLogNotFound(status);
  const { dataDirectory } = control.options;
  const { last, first } =
    index === null ? { last: [], first: null } : await readReceivedAfter(index, applied, dataDirectory, gtids);
  const end = findLastGtid(last)?.sequence ?? 0;
  if (first === null) return;
  if (status["Slave_SQL_Running"] !== "Yes") {
    await beforeResuming();
    await runQuery(control, "STOP SLAVE");
    await applyFrom(control, { file: first.file, position: first.from }, { keepsDelay }).catch((error: unknown) => {
      throw getErrorCode(error) === UPSTREAM_UNREADABLE ? relayLogNotFound(status) : error;
    });
  }
  await waitUntilApplied(control, end, onProgress);
  await runQuery(control, "STOP SLAVE SQL_THREAD");
}

/**
 * Restarts an SQL thread that stopped at an error, and waits until it has caught up. The I/O thread is left running, so
 * that it keeps acknowledging the primary's commits if the SQL thread fails again. Once both threads have stopped, the
 * I/O thread cannot be restarted without losing the relay log. Fails with `not-applied`.
 */
export async function retryApplier(control: Control, status: Row): Promise<void> {
  const received = lastReceived(status, await readApplied(control))?.sequence ?? 0;
  await startApplying(control, "START SLAVE SQL_THREAD");
  await waitUntilApplied(control, received, async () => {});
}

/**
 * The error for a server that cannot find its relay log. That happens if no option names the relay log, and the default
 * name has changed with the last start.
 */
function relayLogNotFound(status: Row): Refusal {
  const name = getRelayLogBasename(status);
  const remedy = `write relay_log = ${name} to the server's option file, and restart it`;
  return new Refusal("relay-log-not-found", `the server does not find what it has received, in ${name}.*: ${remedy}`);
}

/**
 * A dummy name for the upstream's binary log file. A replica that crashed while streaming by GTID may not know any such
 * name, and its parallel applier threads would then crash the server at their first commit. The server only compares
 * and displays this name, until the replica follows again.
 */
const PLACEHOLDER_SOURCE_FILE = "master_log_file='unknown.000001'";

/** Applies a relay log from the event that begins at `position`. */
async function applyFrom(
  control: Control,
  { file, position }: RelayLogPosition,
  { keepsDelay }: { keepsDelay: boolean },
): Promise<void> {
  const location = `relay_log_file=${quoteString(basename(file))}, relay_log_pos=${position}, ${PLACEHOLDER_SOURCE_FILE}`;
  await runQuery(control, `CHANGE MASTER TO master_use_gtid=no, ${location}${keepsDelay ? "" : ", master_delay=0"}`);
  await startApplying(control, "START SLAVE SQL_THREAD");
}

/**
 * Runs the statement `start`, which starts replication, while `binlog_format` is MIXED. The threads keep that format,
 * and so log each transaction in the format in which it arrived. With ROW they would log nothing for a statement that
 * changes no row. If a reign ended with such a statement, the replica's history would differ from the primary's
 * forever.
 */
export async function startApplying(control: Control, start: string): Promise<void> {
  const asRows = "SET GLOBAL binlog_format = ROW";
  // This is a single statement, so that the server restores the format even if the agent dies.
  const onError = `DECLARE EXIT HANDLER FOR SQLEXCEPTION BEGIN ${asRows}; RESIGNAL; END`;
  await runQuery(control, `BEGIN NOT ATOMIC ${onError}; SET GLOBAL binlog_format = MIXED; ${start}; ${asRows}; END`);
}

/** Returns the last applied transaction and whether it is in the binary log, or null if there is none. */
export async function readLastApplied(control: Control): Promise<(Gtid & { isLogged: boolean }) | null> {
  const applied = await readApplied(control);
  const unlogged = findUnlogged(control.options.dataDirectory, applied);
  const last = unlogged ?? findLastGtid(applied.written);
  return last && { ...last, isLogged: unlogged === null };
}

/** Whether a replica has applied all that its `status` shows as received. */
export async function hasApplied(control: Control, status: Row): Promise<boolean> {
  const received = lastReceived(status, await readApplied(control))?.sequence ?? 0;
  return (await readAppliedSequence(control)) >= received;
}

export function lastReceived(status: Row, applied: AppliedGtids): Gtid | null {
  return findLastCurrentGtid(parseGtids(columnText(status["Gtid_IO_Pos"])), applied);
}

async function readApplied(control: Control): Promise<AppliedGtids> {
  const [row] = await runQuery(
    control,
    "SELECT @@global.gtid_binlog_pos AS written, @@global.gtid_slave_pos AS replicated",
  );
  return { written: parseGtids(columnText(row?.["written"])), replicated: parseGtids(columnText(row?.["replicated"])) };
}

async function readAppliedSequence(control: Control): Promise<number> {
  return (await readLastApplied(control))?.sequence ?? 0;
}

/** Waits until everything up to `end` is applied. Fails with `not-applied` if replication stops at an error. */
function waitUntilApplied(control: Control, end: number, onProgress: () => Promise<void>): Promise<void> {
  return awaitApplier(control, async () => (await readAppliedSequence(control)) >= end, onProgress);
}

export const RECEIVING: RelayLogApplier = {
  applyAtOnce,
  stop: async (control) => void (await runQuery(control, "STOP REPLICA")),
  applyFrom: (control, location) => applyFrom(control, location, { keepsDelay: false }),
  untilApplied: waitUntilApplied,
  rotate: "FLUSH RELAY LOGS",
};

// A replica can apply a transaction without logging it. A primary's session in statement format logs even a statement
// that changes no row. A replica that logs rows has nothing to log for that statement.

/** Returns the last replicated transaction if there was nothing to log for it, and null otherwise. */
export function findUnlogged(dataDirectory: string, gtids: AppliedGtids): Gtid | null {
  const [logged, applied] = [findLastGtid(gtids.written), findLastCurrentGtid(gtids.replicated, gtids)];
  if (logged === null || applied === null) return null;
  // The difference is harmless only if the last logged GTID is from the same primary. Every reign begins with a row
  // change, so a log without the applied GTID's server id has lost transactions. So has a log that was stopped for a
  // time (`hasLogGap`).
  const isSamePrimary = applied.domain === logged.domain && applied.server === logged.server;
  return isSamePrimary && applied.sequence > logged.sequence && !readMetadata(dataDirectory).hasLogGap ? applied : null;
}
