/**
 * A server with `binlog_encryption`. Its keys are in its keyring, so the agent cannot read the binary log. For a switch it must still prove
 * where the log of the stopped server ends. It notes that before the stop, and the size of the file shows that nothing was added.
 */
import { stat } from "node:fs/promises";
import { basename } from "node:path";
import { setTimeout as pause } from "node:timers/promises";
import { Deadline } from "../../os/deadline.ts";
import { warning } from "../check-result.ts";
import type { EngineCheck } from "../engine.ts";
import type { Ask } from "../binlog/conditions/table.ts";
import { isEnabled, type ServerConnection, textOf } from "../binlog/connection/connection.ts";
import { CHECKSUM_BYTES, HEADER_BYTES } from "../binlog/log/events.ts";
import { identityOf, logFiles } from "../binlog/log/files.ts";
import { readMetadata, updateMetadata } from "../binlog/server/metadata.ts";
import { type GtidSet, parseGtidSet } from "./gtid.ts";

/** Positions in an encrypted file do not count its header. Encryption changes no other length. */
const FILE_HEADER_BYTES = 512;
const POLL_EVERY_MS = 5;
const SETTINGS_SQL =
  "SELECT @@global.binlog_encryption AS is_on, @@global.read_only AS read_only, @@version AS version";
const SENDING_SQL = `SELECT 1 FROM information_schema.processlist
  WHERE command LIKE 'Binlog Dump%' AND state NOT LIKE '%has sent all%'`;

export function logStatusSql(version: string): string {
  return /^8\.[01]\./.test(version) ? "SHOW MASTER STATUS" : "SHOW BINARY LOG STATUS";
}

/** For a server that is about to be stopped. Does nothing unless it is a primary that encrypts. Spec: SWITCH-4 */
export async function noteEnd(connection: ServerConnection, ms: number, dataDirectory: string): Promise<void> {
  const deadline = new Deadline(ms);
  const say = (sql: string) => connection.ask(sql, deadline.remainingMs);
  const [settings = {}] = await say(SETTINGS_SQL);
  const { logIndex } = readMetadata(dataDirectory);
  if (!isEnabled(settings["is_on"]) || isEnabled(settings["read_only"]) || logIndex === null) return;
  // It waits for the commits that are under way.
  await say("SET GLOBAL super_read_only = 1");
  const [status = {}] = await say(logStatusSql(textOf(settings["version"])));
  const file = (await logFiles(logIndex, dataDirectory)).find((path) => basename(path) === status["File"]);
  if (file === undefined) return;
  const bytes = FILE_HEADER_BYTES + Number(status["Position"]);
  const gtids = textOf(status["Executed_Gtid_Set"]);
  updateMetadata(dataDirectory, { logEnd: { file: await identityOf(file), bytes, gtids } });
  // Nobody can fetch afterwards what replicas lack.
  while ((await say(SENDING_SQL)).length > 0) await pause(POLL_EVERY_MS);
}

/** All that a stopped server has, if its log has only got the event of a stop in good order since `noteEnd`; else null. */
export async function notedEnd(logIndex: string, dataDirectory: string): Promise<GtidSet | null> {
  const { logEnd } = readMetadata(dataDirectory);
  const file = logEnd && (await logFiles(logIndex, dataDirectory)).at(-1);
  if (!file || (await identityOf(file)) !== logEnd.file) return null;
  const added = (await stat(file)).size - logEnd.bytes;
  return added === HEADER_BYTES || added === HEADER_BYTES + CHECKSUM_BYTES ? parseGtidSet(logEnd.gtids) : null;
}

/** No line where the log is not encrypted. */
export async function checkEncryption(ask: Ask): Promise<EngineCheck[]> {
  const [settings = {}] = await ask(SETTINGS_SQL);
  if (!isEnabled(settings["is_on"])) return [];
  const found =
    "it is ON, so the agent cannot read the binary log. If this server crashes as the primary, a failover loses the commits that no replica has received, and its errant transactions always need a copy";
  return [warning("binlog_encryption", found, "use synchronous durability, which loses no acknowledged commit")];
}
