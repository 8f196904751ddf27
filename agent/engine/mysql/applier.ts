/**
 * Stops a replica whose stream may have ended in the middle of a transaction. With parallel workers, which are MySQL's
 * default, `STOP REPLICA` then waits 60 s for the rest of the transaction. Killing the applier thread rolls it back at
 * once.
 */
import { open } from "node:fs/promises";
import { basename } from "node:path";
import { Deadline } from "../../os/deadline.ts";
import { until } from "../../os/wait.ts";
import type { QueryFn, Row } from "../binlog/connection/connection.ts";
import { runQuery, type Control } from "../binlog/control.ts";
import { CHECKSUM_BYTES, HEADER_BYTES, XID } from "../binlog/log/events.ts";
import { listLogFiles } from "../binlog/log/files.ts";
import { resolveRelayIndex, replicaStatus } from "../binlog/replication/status.ts";
import { readMetadata } from "../binlog/server/metadata.ts";
import { killSession } from "../binlog/server/sessions.ts";
import { waitFor } from "../refusal.ts";

/** The size of an XID event, without and with a checksum. */
const XID_BYTES = [HEADER_BYTES + 8, HEADER_BYTES + 8 + CHECKSUM_BYTES];
const [TYPE_AT, SIZE_AT] = [4, 9];

/** The applier's coordinator thread starts before its workers, so it has the lowest id. */
const COORDINATOR_SQL = "SELECT MIN(id) AS id FROM information_schema.processlist WHERE user = 'system user'";

const HAS_APPLIED_SQL = `SELECT MIN(GTID_SUBSET(received_transaction_set, @@global.gtid_executed)) AS value
  FROM performance_schema.replication_connection_status`;
const POLL_EVERY_MS = 3;
/** How long a shutdown lets the applier work on the complete transactions that precede a partial one. */
const BACKLOG_MS = 3_000;

/**
 * Stops replication without the 60 s wait for a partial transaction. The replica must have stopped receiving, and must
 * have applied every complete transaction. Spec: CHOOSE-8
 */
export async function stopApplier(control: Control): Promise<void> {
  const query: QueryFn = (sql) => runQuery(control, sql);
  if (await mayWaitForRest(query, control.options.dataDirectory)) await killApplier(control, control.signal);
  await query("STOP REPLICA");
}

/**
 * Prepares a replica for a quick shutdown. A shutdown stops the I/O thread before the applier, and would then wait 60 s
 * for the rest of a partial transaction. So the applier is killed first if that could happen.
 */
export async function prepareShutdown(session: ApplierSession, dataDirectory: string): Promise<void> {
  const { connection, deadline } = session;
  const query: QueryFn = (sql) => connection.query(sql, deadline.remainingMs);
  if ((await replicaStatus(query)) === undefined) return;
  await query("STOP REPLICA IO_THREAD");
  if (!(await mayWaitForRest(query, dataDirectory))) return;
  // Let the applier finish the complete transactions first. The kill should interrupt only the partial one, because
  // changes to non-InnoDB tables are not rolled back.
  const backlog = new Deadline(Math.min(BACKLOG_MS, deadline.remainingMs / 2));
  await until({ everyMs: 20, deadline: backlog }, async () => Number((await query(HAS_APPLIED_SQL))[0]?.["value"]));
  await killApplier(session);
}

type ApplierSession = Pick<Control, "connection" | "deadline">;

/** Whether the applier is running and might end up waiting for the rest of a transaction. */
async function mayWaitForRest(query: QueryFn, dataDirectory: string): Promise<boolean> {
  const status = await replicaStatus(query);
  return status?.["Slave_SQL_Running"] === "Yes" && !(await isRelayLogComplete(query, dataDirectory, status));
}

/** Kills the applier thread, and waits until it has exited. A `STOP REPLICA` before that would still wait for 60 s. */
async function killApplier(session: ApplierSession, signal?: AbortSignal): Promise<void> {
  const { connection, deadline } = session;
  const query: QueryFn = (sql) => connection.query(sql, deadline.remainingMs);
  await waitFor("the end of the SQL thread", { everyMs: POLL_EVERY_MS, deadline, signal }, async (attemptIndex) => {
    if (attemptIndex > 0 && (await replicaStatus(query))?.["Slave_SQL_Running"] !== "Yes") return true;
    const [row] = await query(COORDINATOR_SQL);
    if (row?.["id"]) await killSession(session, Number(row["id"]), deadline.remainingMs);
    return false;
  });
}

/**
 * Whether the applier may keep running while the receiver changes its upstream. Has the same preconditions as
 * `stopApplier`.
 */
export async function mayKeepApplier(control: Control): Promise<boolean> {
  const status = await replicaStatus((sql) => runQuery(control, sql));
  if (status?.["Slave_SQL_Running"] !== "Yes" || Number(status["Auto_Position"]) !== 1) return false;
  const { dataDirectory } = control.options;
  return (
    readMetadata(dataDirectory).endedDelayS === 0 &&
    isRelayLogComplete((sql) => runQuery(control, sql), dataDirectory, status)
  );
}

/**
 * Whether the relay log ends with a complete transaction. Returns false if that is unknown: a needless kill is
 * harmless, but leaves an error in the server's log.
 */
async function isRelayLogComplete(query: QueryFn, dataDirectory: string, status: Row): Promise<boolean> {
  const [row] = await query("SELECT @@global.relay_log_index AS named");
  const index = resolveRelayIndex(row?.["named"], status, dataDirectory);
  const path = index === null ? undefined : (await listLogFiles(index, dataDirectory)).at(-1);
  if (path === undefined) return false;
  // The file name is compared too. After a restart the positions can miss a GTID event at the end of the previous file,
  // on which the applier hangs forever.
  const isAtEnd =
    status["Relay_Log_File"] === basename(path) &&
    status["Master_Log_File"] === status["Relay_Master_Log_File"] &&
    String(status["Read_Master_Log_Pos"]) === String(status["Exec_Master_Log_Pos"]);
  // The server only updates its applied position a few times a second, so also inspect the file.
  return isAtEnd || endsInCommit(path);
}

async function endsInCommit(path: string): Promise<boolean> {
  await using file = await open(path);
  const end = Buffer.alloc(Math.max(...XID_BYTES));
  await file.read(end, 0, end.length, Math.max(0, (await file.stat()).size - end.length));
  return XID_BYTES.some((bytes) => {
    const event = end.subarray(-bytes);
    return event[TYPE_AT] === XID && event.readUInt32LE(SIZE_AT) === bytes;
  });
}
