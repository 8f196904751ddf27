/**
 * Where the log of a stopped primary ends. The agent notes that before the stop, and the size of the file shows that nothing was
 * added. So a switch need not wait for the server's own shutdown, nor read a log that is encrypted.
 * Spec: SWITCH-4
 */
import { stat } from "node:fs/promises";
import { basename } from "node:path";
import { textOf, type Ask } from "../binlog/connection/connection.ts";
import { CHECKSUM_BYTES, HEADER_BYTES } from "../binlog/log/events.ts";
import { identityOf, logFiles } from "../binlog/log/files.ts";
import { readMetadata, updateMetadata } from "../binlog/server/metadata.ts";
import { type GtidSet, parseGtidSet } from "./gtid.ts";

/** Positions in an encrypted file do not count its header. Encryption changes no other length. */
const FILE_HEADER_BYTES = 512;

/** These lack the statements that later versions have alone. */
const SPEAKS_OF_MASTERS = /^8\.[01]\./;

export function resetLogSql(version: string): string {
  return SPEAKS_OF_MASTERS.test(version) ? "RESET MASTER" : "RESET BINARY LOGS AND GTIDS";
}

export function logStatusSql(version: string): string {
  return SPEAKS_OF_MASTERS.test(version) ? "SHOW MASTER STATUS" : "SHOW BINARY LOG STATUS";
}

/** For a server on which no commit is under way or can begin. False if the file of its log is not known. */
export async function noteEnd(
  say: Ask,
  { dataDirectory, version, isEncrypted }: { dataDirectory: string; version: string; isEncrypted: boolean },
): Promise<boolean> {
  const { logIndex } = readMetadata(dataDirectory);
  if (logIndex === null) return false;
  const [status = {}] = await say(logStatusSql(version));
  const file = (await logFiles(logIndex, dataDirectory)).find((path) => basename(path) === status["File"]);
  if (file === undefined) return false;
  const bytes = (isEncrypted ? FILE_HEADER_BYTES : 0) + Number(status["Position"]);
  const gtids = textOf(status["Executed_Gtid_Set"]);
  updateMetadata(dataDirectory, { logEnd: { file: await identityOf(file), bytes, gtids } });
  return true;
}

/** All that a stopped server has, if its log has got nothing since `noteEnd`, or only the event of its stop; else null. */
export async function notedEnd(logIndex: string, dataDirectory: string): Promise<GtidSet | null> {
  const { logEnd } = readMetadata(dataDirectory);
  const file = logEnd && (await logFiles(logIndex, dataDirectory)).at(-1);
  if (!file || (await identityOf(file)) !== logEnd.file) return null;
  const added = (await stat(file)).size - logEnd.bytes;
  return [0, HEADER_BYTES, HEADER_BYTES + CHECKSUM_BYTES].includes(added) ? parseGtidSet(logEnd.gtids) : null;
}
