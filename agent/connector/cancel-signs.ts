/** Recognises signs of a cancel in traffic that is not parsed. The carrier thread does this for every chunk. Spec: COMMIT-2, COMMIT-3 */
import { COM } from "./protocol/mysql-packets.ts";

/**
 * Two fields of PostgreSQL's warning that a commit's wait was cancelled. They are never translated, and the end of a
 * chunk can split only one of them.
 */
const [WARNING_FILE, WARNING_ROUTINE] = [Buffer.from("Fsyncrep.c\0"), Buffer.from("RSyncRepWaitForLSN\0")];

/** Data can look the same, so this may only delay a response. */
export function mayWarnOfCancel(bytes: Buffer, length = bytes.length): boolean {
  return bytes.includes(WARNING_FILE, 0, length) || bytes.includes(WARNING_ROUTINE, 0, length);
}

/** A `KILL` in a longer command is not recognised. */
export const MAX_KILL_BYTES = 4_096;

/** Whether the MariaDB command of `length` bytes that begins at `start` may be a `KILL`. */
export function mayKill(bytes: Buffer, start: number, length: number): boolean {
  const command = bytes[start];
  if (command === COM.kill) return length === 5;
  const isText = (command === COM.query || command === COM.prepare) && length <= MAX_KILL_BYTES;
  return isText && /(?<![a-z_])kill\b/i.test(bytes.toString("latin1", start, start + length));
}

/** Whether a MariaDB client's bytes are whole commands, none of which may be a `KILL`. */
export function areHarmlessCommands(bytes: Buffer, length: number): boolean {
  let at = 0;
  while (at + 4 < length) {
    const size = bytes.readUIntLE(at, 3);
    if (bytes[at + 3] !== 0 || at + 4 + size > length || mayKill(bytes, at + 4, size)) return false;
    at += 4 + size;
  }
  return at === length;
}
