/**
 * Clears the strict SQL mode of one statement in a relay log. A recovered server ignores `DATA DIRECTORY` with a
 * warning, and on MariaDB strict mode turns that warning into an error. The statement once succeeded in strict mode, so
 * it has the same effect without it.
 */
import { open } from "node:fs/promises";
import { crc32 } from "node:zlib";
import { runScript, type Job } from "../../../os/job.ts";
import { CHECKSUM_BYTES, BinlogEventReader, HEADER_BYTES, QUERY } from "../../../engine/binlog/log/events.ts";

const QUERY_COMPRESSED = 165;
/**
 * The offset of `sql_mode` in a query event. The status variables begin with the flags and `sql_mode`, each after a
 * one-byte code.
 */
const MODE_AT = HEADER_BYTES + 13 + 5 + 1;
const MODE_CODE = 1;
/** STRICT_TRANS_TABLES and STRICT_ALL_TABLES */
const STRICT = 0b11 << 21;

/**
 * Clears strict mode in the first statement at or after `position` in a relay log. Returns false if that statement was
 * not in strict mode.
 */
export async function clearStrictMode(job: Job, path: string, position: number): Promise<boolean> {
  await using file = await open(path, "r");
  const events = new BinlogEventReader(file);
  await events.readFormatDescription();
  let at = position;
  let event = await events.readAt(at);
  while (event && event.type !== QUERY && event.type !== QUERY_COMPRESSED) {
    at += event.bytes.length;
    event = await events.readAt(at);
  }
  const bytes = event?.bytes;
  if (bytes?.[MODE_AT - 1] !== MODE_CODE || (bytes.readInt32LE(MODE_AT) & STRICT) === 0) return false;
  const end = bytes.length - CHECKSUM_BYTES;
  bytes.writeInt32LE(bytes.readInt32LE(MODE_AT) & ~STRICT, MODE_AT);
  if (events.hasChecksums) bytes.writeUInt32LE(crc32(bytes.subarray(0, end)), end);
  // A script patches the file, because only the server's account may write in its directory.
  const script = 'printf %s "$3" | base64 -d | dd of="$1" bs=1 seek="$2" conv=notrunc status=none';
  for (const from of [MODE_AT, end])
    await runScript(job, script, [path, String(at + from), bytes.toString("base64", from, from + 4)]);
  return true;
}
