/**
 * A recovered server ignores `DATA DIRECTORY`, and warns of that. On MariaDB a statement's strict mode makes the warning an error.
 * The statement has succeeded in that mode once, so it does the same without it.
 */
import { open } from "node:fs/promises";
import { runScript, type Job } from "../../../os/job.ts";
import { CHECKSUM_BYTES, crc32, Events, HEADER_BYTES, QUERY } from "../../../engine/binlog/log/events.ts";

const QUERY_COMPRESSED = 165;
/** A query event's variables begin with its flags and its `sql_mode`, each behind a byte that names it. */
const MODE_AT = HEADER_BYTES + 13 + 5 + 1;
const MODE_CODE = 1;
/** STRICT_TRANS_TABLES and STRICT_ALL_TABLES */
const STRICT = 0b11 << 21;

/** Takes the strict mode from the first statement at or behind `position` of a relay log. False if it had none. */
export async function relaxStatement(job: Job, path: string, position: number): Promise<boolean> {
  const file = await open(path, "r");
  try {
    const events = new Events(file);
    await events.description();
    let at = position;
    let event = await events.at(at);
    while (event && event.type !== QUERY && event.type !== QUERY_COMPRESSED) {
      at += event.bytes.length;
      event = await events.at(at);
    }
    const bytes = event?.bytes;
    if (bytes?.[MODE_AT - 1] !== MODE_CODE || (bytes.readInt32LE(MODE_AT) & STRICT) === 0) return false;
    const end = bytes.length - CHECKSUM_BYTES;
    bytes.writeInt32LE(bytes.readInt32LE(MODE_AT) & ~STRICT, MODE_AT);
    if (events.hasChecksums) bytes.writeUInt32LE(crc32(bytes.subarray(0, end)), end);
    // Only the server's account writes in its directory.
    const script = 'printf %s "$3" | base64 -d | dd of="$1" bs=1 seek="$2" conv=notrunc status=none';
    for (const from of [MODE_AT, end])
      await runScript(job, script, [path, String(at + from), bytes.toString("base64", from, from + 4)]);
    return true;
  } finally {
    await file.close();
  }
}
