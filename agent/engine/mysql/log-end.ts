/**
 * Determines where the log of a stopped primary ends. The agent records the end before the stop, and the file's size
 * later shows that nothing was added. So a switch need not wait for the server's own shutdown, or read an encrypted
 * log. Spec: SWITCH-4
 */
import { stat } from "node:fs/promises";
import { basename } from "node:path";
import { columnText, type QueryFn } from "../binlog/connection/connection.ts";
import { CHECKSUM_BYTES, HEADER_BYTES } from "../binlog/log/events.ts";
import { readFileIdentity, listLogFiles } from "../binlog/log/files.ts";
import { readMetadata, updateMetadata } from "../binlog/server/metadata.ts";
import { type GtidSet, parseGtidSet } from "./gtid.ts";

/** Positions in an encrypted file do not count its header. Encryption changes no other length. */
const FILE_HEADER_BYTES = 512;

/** These versions only have the old MASTER statements, which later versions replace. */
const USES_MASTER_SYNTAX = /^8\.[01]\./;

export function resetLogSql(version: string): string {
  return USES_MASTER_SYNTAX.test(version) ? "RESET MASTER" : "RESET BINARY LOGS AND GTIDS";
}

export function logStatusSql(version: string): string {
  return USES_MASTER_SYNTAX.test(version) ? "SHOW MASTER STATUS" : "SHOW BINARY LOG STATUS";
}

/**
 * Stores the size of the binary log and the server's GTIDs in the metadata. Call it only when no commit is running or
 * able to start. Returns false if the log file is unknown.
 */
export async function recordLogEnd(
  query: QueryFn,
  { dataDirectory, version, isEncrypted }: { dataDirectory: string; version: string; isEncrypted: boolean },
): Promise<boolean> {
  const { logIndex } = readMetadata(dataDirectory);
  if (logIndex === null) return false;
  const [status = {}] = await query(logStatusSql(version));
  const file = (await listLogFiles(logIndex, dataDirectory)).find((path) => basename(path) === status["File"]);
  if (file === undefined) return false;
  const bytes = (isEncrypted ? FILE_HEADER_BYTES : 0) + Number(status["Position"]);
  const gtids = columnText(status["Executed_Gtid_Set"]);
  updateMetadata(dataDirectory, { logEnd: { file: await readFileIdentity(file), bytes, gtids } });
  return true;
}

/**
 * Returns a stopped server's GTIDs if nothing, or only a stop event, was logged since `recordLogEnd`. Otherwise returns
 * null.
 */
export async function readRecordedLogEnd(logIndex: string, dataDirectory: string): Promise<GtidSet | null> {
  const { logEnd } = readMetadata(dataDirectory);
  const file = logEnd && (await listLogFiles(logIndex, dataDirectory)).at(-1);
  if (!file || (await readFileIdentity(file)) !== logEnd.file) return null;
  const added = (await stat(file)).size - logEnd.bytes;
  return [0, HEADER_BYTES, HEADER_BYTES + CHECKSUM_BYTES].includes(added) ? parseGtidSet(logEnd.gtids) : null;
}
