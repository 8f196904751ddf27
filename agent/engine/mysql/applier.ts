/**
 * Stops a replica whose stream may have ended in the middle of a transaction. With parallel workers, MySQL's default,
 * `STOP REPLICA` then waits 60 s for the rest of it. A thread that is killed rolls it back at once.
 */
import { open } from "node:fs/promises";
import { basename } from "node:path";
import type { Row } from "../binlog/connection/connection.ts";
import { ask, type Control, patienceOf } from "../binlog/control.ts";
import { CHECKSUM_BYTES, HEADER_BYTES, XID } from "../binlog/log/events.ts";
import { logFiles } from "../binlog/log/files.ts";
import { findRelayIndex, replicaStatus } from "../binlog/replication/status.ts";
import { readMetadata } from "../binlog/server/metadata.ts";
import { endSession } from "../binlog/server/sessions.ts";
import { waitFor } from "../refusal.ts";

/** Without and with a checksum. */
const XID_BYTES = [HEADER_BYTES + 8, HEADER_BYTES + 8 + CHECKSUM_BYTES];
const [TYPE_AT, SIZE_AT] = [4, 9];

/** It is started before its workers. */
const COORDINATOR_SQL = "SELECT MIN(id) AS id FROM information_schema.processlist WHERE user = 'system user'";

/** For a replica that receives nothing, and has applied every transaction that it has whole. Spec: CHOOSE-8 */
export async function stopApplier(control: Control): Promise<void> {
  const look = () => replicaStatus((sql) => ask(control, sql));
  const status = await look();
  if (status?.["Slave_SQL_Running"] === "Yes" && !(await endsWhole(control, status))) {
    // A stop that came before it has ended would have it wait after all.
    await waitFor("the end of the SQL thread", patienceOf(control), async (before) => {
      if (before > 0 && (await look())?.["Slave_SQL_Running"] !== "Yes") return true;
      const [row] = await ask(control, COORDINATOR_SQL);
      if (row?.["id"]) await endSession(control, Number(row["id"]), control.deadline.remainingMs);
      return false;
    });
  }
  await ask(control, "STOP REPLICA");
}

/** Whether the applier may run on while the receiver is pointed elsewhere. For a replica as `stopApplier` needs it. */
export async function mayKeepApplier(control: Control): Promise<boolean> {
  const status = await replicaStatus((sql) => ask(control, sql));
  if (status?.["Slave_SQL_Running"] !== "Yes" || Number(status["Auto_Position"]) !== 1) return false;
  return readMetadata(control.options.dataDirectory).endedDelayS === 0 && endsWhole(control, status);
}

/** False where that is not known. The kill does no harm then, but leaves an error in the server's log. */
async function endsWhole(control: Control, status: Row): Promise<boolean> {
  const index = await findRelayIndex(control, status);
  const path = index === null ? undefined : (await logFiles(index, control.options.dataDirectory)).at(-1);
  if (path === undefined) return false;
  // After a restart the positions can omit a GTID event at the end of the previous file, at which the applier hangs for ever.
  const isAtEnd =
    status["Relay_Log_File"] === basename(path) &&
    status["Master_Log_File"] === status["Relay_Master_Log_File"] &&
    String(status["Read_Master_Log_Pos"]) === String(status["Exec_Master_Log_Pos"]);
  // The server notes what it has applied only a few times a second.
  return isAtEnd || endsInCommit(path);
}

async function endsInCommit(path: string): Promise<boolean> {
  const file = await open(path);
  try {
    const end = Buffer.alloc(Math.max(...XID_BYTES));
    await file.read(end, 0, end.length, Math.max(0, (await file.stat()).size - end.length));
    return XID_BYTES.some((bytes) => {
      const event = end.subarray(-bytes);
      return event[TYPE_AT] === XID && event.readUInt32LE(SIZE_AT) === bytes;
    });
  } finally {
    await file.close();
  }
}
