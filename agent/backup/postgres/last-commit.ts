/**
 * Reads the time of a WAL segment's last commit or abort. A point-in-time recovery can stop only at such records. The
 * archived file's timestamp is of no use, because a backlog may be archived hours later.
 */
import { open } from "node:fs/promises";
import { SEGMENT_HEADER_BYTES, parseSegmentHeader } from "../../engine/postgres/wal/segments.ts";

const READ_BYTES = 1_024 * 1_024;
const PAGE_SIZE_AT = 36;
const SHORT_HEADER_BYTES = 24;
const RECORD_HEADER_BYTES = 24;
const TRANSACTION_MANAGER = 1;
/** The record types of commits and of aborts, each including the type for a prepared transaction. */
const COMMITS = new Set([0x00, 0x30]);
const ABORTS = new Set([0x20, 0x40]);
const WAL_MANAGER = 0;
const CHECKPOINTS = new Set([0x00, 0x10]);
/** The offset of a checkpoint record's start time, which is in seconds since 1970. */
const CHECKPOINT_TIME_AT = 64;
const RESTORE_POINT = 0x70;
/**
 * The lengths of the headers that may precede a record's main data, by their first byte. The main data directly follows
 * a header of type 254 or 255.
 */
const HEADER_BYTES = new Map([
  [252, 5],
  [253, 3],
  [254, 5],
  [255, 2],
]);
const FIRST_OF_DATA = 254;
/** PostgreSQL counts microseconds from the year 2000. */
const EPOCH_WALL_MS = Date.UTC(2000, 0, 1);

/**
 * Which WAL records provide the time.
 * - `commits`: only commits.
 * - `ends`: commits and aborts.
 * - `any`: also checkpoints and restore points. No recovery stops at those, but they show that every commit before
 *   their time has been seen.
 */
export type CountedRecords = "commits" | "ends" | "any";

/**
 * Returns the time of the segment's last counted record, or null if it has none. It reads backwards from the end, and
 * as little as possible. Throws if the file is not the segment with this number, for example because the server has
 * recycled it.
 */
export async function readLastCommitTime(
  path: string,
  number: number,
  counted: CountedRecords = "ends",
): Promise<number | null> {
  await using file = await open(path, "r");
  const { buffer: first } = await file.read(Buffer.alloc(SEGMENT_HEADER_BYTES), 0, SEGMENT_HEADER_BYTES, 0);
  const head = parseSegmentHeader(first);
  const pageBytes = first.readUInt32LE(PAGE_SIZE_AT);
  if (!head || Number(head.address) !== number * head.segmentBytes || pageBytes === 0 || READ_BYTES % pageBytes !== 0)
    throw new Error(`${path} is not the WAL segment that its name says`);
  /**
   * `bytes` is the next page without its header. `length` is the size of all of the segment's content after the
   * current page.
   */
  let after = { bytes: Buffer.alloc(0), length: 0 };
  for (let offset = head.segmentBytes - READ_BYTES; offset >= 0; offset -= READ_BYTES) {
    const { buffer } = await file.read(Buffer.alloc(READ_BYTES), 0, READ_BYTES, offset);
    for (let at = READ_BYTES - pageBytes; at >= 0; at -= pageBytes) {
      // The pages after a WAL switch are not written, so they do not have the expected address.
      if (buffer.readBigUInt64LE(at + 8) !== head.address + BigInt(offset + at)) continue;
      const bytes = buffer.subarray(
        at + (offset + at === 0 ? SEGMENT_HEADER_BYTES : SHORT_HEADER_BYTES),
        at + pageBytes,
      );
      const wallMs = findLastTimeOnPage(bytes, buffer.readUInt32LE(at + 16), after, counted);
      if (wallMs !== null) return wallMs;
      after = { bytes, length: after.length + bytes.length };
    }
  }
  return null;
}

/**
 * Returns the time of the last counted record that begins on the page. A record that ends in the next segment is
 * incomplete here, and does not count.
 */
function findLastTimeOnPage(
  page: Buffer,
  continuedBytes: number,
  after: { bytes: Buffer; length: number },
  counted: CountedRecords,
): number | null {
  const bytes = Buffer.concat([page, after.bytes]);
  const aligned = (length: number) => Math.ceil(length / 8) * 8;
  let wallMs: number | null = null;
  for (let at = aligned(continuedBytes); at < page.length;) {
    const length = bytes.readUInt32LE(at);
    if (length < RECORD_HEADER_BYTES || at + length > page.length + after.length) break;
    wallMs = parseRecordTime(bytes.subarray(at, at + length), counted) ?? wallMs;
    at += aligned(length);
  }
  return wallMs;
}

function parseRecordTime(record: Buffer, counted: CountedRecords): number | null {
  const [info = 0, manager] = record.subarray(16, 18);
  const isXlogRecord = counted === "any" && manager === WAL_MANAGER;
  const isCheckpoint = isXlogRecord && CHECKPOINTS.has(info & 0xf0);
  const isEnd =
    manager === TRANSACTION_MANAGER && (COMMITS.has(info & 0x70) || (counted !== "commits" && ABORTS.has(info & 0x70)));
  if (!isEnd && !isCheckpoint && !(isXlogRecord && (info & 0xf0) === RESTORE_POINT)) return null;
  const timeAt = isCheckpoint ? CHECKPOINT_TIME_AT : 0;
  for (let at = RECORD_HEADER_BYTES; ;) {
    const kind = record[at] ?? 0;
    const bytes = HEADER_BYTES.get(kind);
    if (bytes === undefined || at + bytes + timeAt + 8 > record.length) return null;
    at += bytes;
    if (kind < FIRST_OF_DATA) continue;
    const time = record.readBigInt64LE(at + timeAt);
    return isCheckpoint ? Number(time) * 1_000 : EPOCH_WALL_MS + Number(time / 1_000n);
  }
}
