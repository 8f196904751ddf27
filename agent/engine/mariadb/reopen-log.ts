/**
 * Lets MariaDB start after it was killed late in a shutdown.
 *
 * A shutdown closes the binary log before InnoDB has flushed its last commits. A kill or a power cut in between leaves
 * them prepared. The server settles such transactions only from a log that is marked as in use, and otherwise refuses
 * to start. Its own advice, `--tc-heuristic-recover`, would commit or roll back all of them, whatever the log says.
 */
import { open } from "node:fs/promises";
import { FLAGS_AT, IN_USE, MAGIC_BYTES } from "../binlog/log/events.ts";
import { listLogFiles } from "../binlog/log/files.ts";
import { readMetadata } from "../binlog/server/metadata.ts";
import { walkLog } from "./binlog.ts";

/**
 * Marks the newest binary log as in use again, if that cures the start's `failure`. Returns whether it has done so.
 * Throws the system's error.
 */
export async function reopenLog(dataDirectory: string, failure: string): Promise<boolean> {
  const { logIndex } = readMetadata(dataDirectory);
  if (logIndex === null || !/Found \d+ prepared transactions/.test(failure)) return false;
  const newest = (await listLogFiles(logIndex, dataDirectory)).at(-1);
  // If no shutdown has ended this file, a newer one was deleted, and its commits would be rolled back.
  if (newest === undefined || !(await walkLog(newest, () => {})).isClosed) return false;
  await using file = await open(newest, "r+");
  const position = MAGIC_BYTES + FLAGS_AT;
  const { buffer } = await file.read({ buffer: Buffer.alloc(1), position });
  // The event's checksum does not cover this flag.
  await file.write(Buffer.of(buffer.readUInt8() | IN_USE), { position });
  await file.sync();
  return true;
}
