/** Pure functions that interpret the names and first-page headers of WAL segment files. */
import type { LogPoint } from "#shared/domain/messages.ts";
import { parseLsn, type Lsn } from "#shared/domain/position.ts";

/** One file of `pg_wal`. */
export interface Segment {
  file: string;
  timeline: number;
  /** The number of the segment, counted from the very beginning of the WAL. */
  number: bigint;
}

/** The header of a segment's first page. */
export interface SegmentHeader {
  /** The page's WAL position. A recycled segment that has not been written yet still has its old position. */
  address: bigint;
  systemId: string;
  segmentBytes: number;
}

/** How many bytes of a segment `parseSegmentHeader` needs. */
export const SEGMENT_HEADER_BYTES = 40;

const LOG_BYTES = 1n << 32n;
/** The high byte of a WAL page's magic number, since PostgreSQL 9.3. */
const MAGIC_HIGH = 0xd1;
const LONG_HEADER = 0x0002;

/**
 * Parses a file name in `pg_wal`. Returns null if it is not a segment. A `.partial` segment ends where its timeline
 * ended.
 */
export function parseSegment(file: string, segmentBytes: number): Segment | null {
  const match = /^([0-9A-F]{8})([0-9A-F]{8})([0-9A-F]{8})(?:\.partial)?$/.exec(file);
  if (!match) return null;
  const [timeline, log, part] = match.slice(1).map((digits) => Number.parseInt(digits, 16));
  return {
    file,
    timeline: timeline ?? 0,
    number: BigInt(log ?? 0) * (LOG_BYTES / BigInt(segmentBytes)) + BigInt(part ?? 0),
  };
}

/** Parses the header of a segment's first page. Returns null if none was ever written. */
export function parseSegmentHeader(page: Buffer): SegmentHeader | null {
  if (page.length < SEGMENT_HEADER_BYTES || page.readUInt16LE(0) >> 8 !== MAGIC_HIGH) return null;
  if ((page.readUInt16LE(2) & LONG_HEADER) === 0) return null;
  return {
    address: page.readBigUInt64LE(8),
    systemId: page.readBigUInt64LE(24).toString(),
    segmentBytes: page.readUInt32LE(32),
  };
}

/** Whether a segment file contains the WAL that its name indicates, and not recycled content. */
export function isWritten({ number }: Segment, { address, segmentBytes }: SegmentHeader): boolean {
  return address === number * BigInt(segmentBytes);
}

/** The number of the segment that holds the byte at `lsn`. */
export function segmentAt(lsn: Lsn, segmentBytes: number): bigint {
  return parseLsn(lsn) / BigInt(segmentBytes);
}

/** Where a segment begins. */
export function segmentStartLsn({ number }: Segment, segmentBytes: number): Lsn {
  const address = number * BigInt(segmentBytes);
  const hex = (half: bigint) => half.toString(16).toUpperCase();
  return `${hex(address / LOG_BYTES)}/${hex(address % LOG_BYTES)}`;
}

/**
 * Returns the written segments that hold the WAL from `fork` on, in WAL order, or the number of a segment that is
 * missing. `end` is how far the WAL is known to reach; it may reach further.
 */
export function findSegmentsFromFork<T extends Segment>(
  written: readonly T[],
  range: { fork: LogPoint; end: Lsn | null; segmentBytes: number },
): { found: T[] } | { missing: bigint } {
  const first = segmentAt(range.fork.lsn, range.segmentBytes);
  const found = written
    .filter(({ timeline, number }) => timeline >= range.fork.timeline && number >= first)
    .toSorted((a, b) => Number(a.number - b.number) || a.timeline - b.timeline);
  const numbers = new Set(found.map(({ number }) => number));
  const last = [...numbers].reduce(larger, lastNeeded(first, range));
  for (let number = first; number <= last; number += 1n) if (!numbers.has(number)) return { missing: number };
  return { found };
}

function lastNeeded(
  first: bigint,
  { fork, end, segmentBytes }: { fork: LogPoint; end: Lsn | null; segmentBytes: number },
): bigint {
  if (end === null || parseLsn(end) === 0n) return first;
  // Nothing was written after the fork, and the segment that would begin there was never created.
  if (parseLsn(end) <= parseLsn(fork.lsn) && parseLsn(fork.lsn) % BigInt(segmentBytes) === 0n) return first - 1n;
  // WAL that ends exactly at a segment boundary has not begun the next segment.
  return larger(first, (parseLsn(end) - 1n) / BigInt(segmentBytes));
}

function larger(a: bigint, b: bigint): bigint {
  return a > b ? a : b;
}
