/**
 * Finds where the WAL on a server's disk begins, and how much of its last complete segments is padding after a WAL
 * switch.
 */
import { existsSync } from "node:fs";
import { join } from "node:path";
import type { Padding, ServerHealth } from "#shared/domain/messages.ts";
import { isAtPageBoundary, parseLsn, formatLsn, type Lsn, type Position } from "#shared/domain/position.ts";
import { type LogPages, segmentFile, withPages } from "./pages.ts";
import { partialBytesBefore, findWalkStart, walkRecords } from "./walk.ts";

/**
 * The size of the header of a segment's first page. WAL that ends at a segment boundary may be reported as ending after
 * the next header.
 */
const FIRST_HEADER_BYTES = 40;
const PAGE_HEADER_BYTES = 24;
/** A WAL switch (`XLOG_SWITCH`), the record that ends a segment early, is the only record without a body. */
const BARE_RECORD_BYTES = 24;
/** The offset of `xl_prev`, the start of the previous record, in a record header. */
const PREVIOUS_AT = 8;
/** The padding of at most this many segments is added up. Each one costs a read that blocks the agent. */
const MAX_SEGMENTS = 8;
/**
 * Adding up stops once more than this many bytes of records lie between the first padding and the last. The size of a
 * reported data loss is overstated by at most this much.
 */
const MAX_BETWEEN_BYTES = 128 * 1_024;

/**
 * The total padding of consecutive segments, and the size of the records between the first padding and the last.
 * Padding is the unused rest of a segment after a WAL switch, and does not count as lost WAL.
 *
 * The report to the coordinator can describe only one range of padding. So it pretends that all padding comes first,
 * and the records in between come after it. That way no position has more padding ahead of it in the report than in the
 * actual WAL.
 */
interface Paddings {
  bytes: number;
  betweenBytes: number;
}

export class LogExtent {
  readonly #dataDirectory: string;
  #segmentBytes: number | null = null;
  /** The number of the oldest segment at the last check. */
  #oldest: number | null = null;
  #padding: (Paddings & { timeline: number; boundary: number }) | null = null;
  #partial: { timeline: number; lsn: Lsn; bytes: number } | null = null;

  constructor(dataDirectory: string) {
    this.#dataDirectory = dataDirectory;
  }

  /**
   * Returns where the WAL on disk begins, and the padding before `end`, the end of the WAL. This is cheap as long as
   * nothing has changed.
   */
  measure(end: Position | null): Pick<ServerHealth, "logStart"> & Padding {
    try {
      this.#segmentBytes ??= end && readSegmentBytes(this.#dataDirectory, end.timeline);
      if (!end || this.#segmentBytes === null) return UNKNOWN;
      return {
        logStart: this.#findStart(end, this.#segmentBytes),
        ...this.#paddingBefore(end, this.#segmentBytes),
      };
    } catch {
      // If the directory cannot be read, the extent is unknown.
      return UNKNOWN;
    }
  }

  /** The partial record at the end of a standby's WAL. A stream splits records only at page boundaries. */
  partialRecord(end: Position | null): Pick<ServerHealth, "partialBytes"> {
    if (!end || !isAtPageBoundary(end)) return {};
    const { timeline, lsn } = end;
    if (this.#partial?.timeline !== timeline || this.#partial.lsn !== lsn || this.#partial.bytes === 0)
      this.#partial = { timeline, lsn, bytes: this.#partialBytes(end) };
    return this.#partial.bytes === 0 ? {} : { partialBytes: this.#partial.bytes };
  }

  #partialBytes({ timeline, lsn }: Position): number {
    const at = Number(parseLsn(lsn));
    const measure = (pages: LogPages): number => (at % pages.pageBytes === 0 ? partialBytesBefore(pages, at) : 0);
    try {
      return withPages(this.#dataDirectory, timeline, measure) ?? 0;
    } catch {
      // Unreadable WAL is assumed to end with a complete record.
      return 0;
    }
  }

  /** Call this when the data directory has been replaced. */
  forget(): void {
    this.#segmentBytes = null;
    this.#oldest = null;
    this.#padding = null;
    this.#partial = null;
  }

  /**
   * Returns the start of the oldest segment from which the WAL has no gap. The server deletes the oldest segments
   * first.
   */
  #findStart(end: Position, segmentBytes: number): Lsn | null {
    const hasSegment = (number: number) => this.#hasSegment(end, number, segmentBytes);
    const newest = Math.floor((Number(parseLsn(end.lsn)) - 1) / segmentBytes);
    const isSame = this.#oldest !== null && this.#oldest <= newest && hasSegment(this.#oldest);
    if (!isSame) {
      this.#oldest = null;
      for (let number = newest; hasSegment(number); number -= 1) this.#oldest = number;
    }
    return this.#oldest === null ? null : formatLsn(BigInt(this.#oldest * segmentBytes));
  }

  #paddingBefore(end: Position, segmentBytes: number): Padding {
    const { timeline, lsn } = end;
    const at = Number(parseLsn(lsn));
    const offset = at % segmentBytes;
    const boundary = at - offset;
    if (this.#padding?.boundary !== boundary || this.#padding.timeline !== timeline) {
      this.#padding = { timeline, boundary, ...this.#sumPadding(end, boundary, segmentBytes) };
    }
    const { bytes, betweenBytes } = this.#padding;
    if (bytes === 0) return { paddingBytes: 0 };
    const headerBytes = offset <= FIRST_HEADER_BYTES ? offset : 0;
    const paddingEnd = boundary + headerBytes - betweenBytes;
    return { paddingBytes: bytes + headerBytes, ...(paddingEnd < at && { paddingEnd: formatLsn(BigInt(paddingEnd)) }) };
  }

  /**
   * Adds up the padding of the consecutive segments before `boundary`. Padding beyond `MAX_SEGMENTS` or
   * `MAX_BETWEEN_BYTES` counts as lost WAL. Spec: CHOOSE-6
   */
  #sumPadding(end: Position, boundary: number, segmentBytes: number): Paddings {
    const last = boundary / segmentBytes - 1;
    let sum = { bytes: last < 0 ? 0 : this.#measure(end, boundary), betweenBytes: 0 };
    for (let count = 1; count < MAX_SEGMENTS; count += 1) {
      const betweenBytes = count * segmentBytes - sum.bytes;
      if (betweenBytes > MAX_BETWEEN_BYTES || !this.#hasSegment(end, last - count, segmentBytes)) break;
      const bytes = this.#measure(end, boundary - count * segmentBytes);
      if (bytes === 0) break;
      sum = { bytes: sum.bytes + bytes, betweenBytes };
    }
    return sum;
  }

  #hasSegment(end: Position, number: number, segmentBytes: number): boolean {
    return (
      number >= 0 && existsSync(join(this.#dataDirectory, "pg_wal", getSegmentFileName(end, number, segmentBytes)))
    );
  }

  #measure(end: Position, boundary: number): number {
    return withPages(this.#dataDirectory, timelineAt(end, boundary), (pages) => measurePadding(pages, boundary)) ?? 0;
  }
}

const UNKNOWN = { logStart: null, paddingBytes: 0 };

export function readSegmentBytes(dataDirectory: string, timeline: number): number | null {
  return withPages(dataDirectory, timeline, (pages) => pages.segmentBytes);
}

/** Returns how many bytes of the segment before `boundary` follow a WAL switch, or 0 if no switch ended it. */
function measurePadding(pages: LogPages, boundary: number): number {
  const last = findRecordBefore(pages, boundary);
  if (last === null || last >= boundary || last < boundary - pages.segmentBytes) return 0;
  const length = pages.raw(last, last + 4);
  // Only a WAL switch has the length of a bare record. If the length cannot be read because a shutdown has deleted the
  // segment, a WAL switch is assumed. That is wrong only if the segment was filled to its last byte, and then only by
  // one record.
  if (length.length === 4 && length.readUInt32LE(0) !== BARE_RECORD_BYTES) return 0;
  const isSplit = (last % pages.pageBytes) + BARE_RECORD_BYTES > pages.pageBytes;
  return boundary - last - BARE_RECORD_BYTES - (isSplit ? PAGE_HEADER_BYTES : 0);
}

/**
 * Returns where the last record before `boundary` begins. The next record points to it; if there is none, the segment
 * is searched.
 */
function findRecordBefore(pages: LogPages, boundary: number): number | null {
  const next = pages.page(boundary);
  // A record that continues in the next segment is not a WAL switch.
  if (next && next.continuedBytes > 0) return null;
  if (next && next.bytes.readUInt32LE(next.headerBytes) > 0) {
    return Number(next.bytes.readBigUInt64LE(next.headerBytes + PREVIOUS_AT));
  }
  const last = lastWrittenPage(pages, boundary);
  const start = last === null ? null : findWalkStart(pages, formatLsn(BigInt(last + pages.pageBytes - 1)));
  const walked = start && walkRecords(pages, start, boundary - start.end);
  return walked?.end === boundary ? walked.previous : null;
}

/**
 * Returns the last written page of the segment before `boundary`. Pages are written in order, and none after a WAL
 * switch, so a binary search finds it.
 */
function lastWrittenPage(pages: LogPages, boundary: number): number | null {
  const first = boundary - pages.segmentBytes;
  if (!pages.page(first)) return null;
  let [written, empty] = [0, pages.segmentBytes / pages.pageBytes];
  while (empty - written > 1) {
    const middle = Math.floor((written + empty) / 2);
    if (pages.page(first + middle * pages.pageBytes)) written = middle;
    else empty = middle;
  }
  return first + written * pages.pageBytes;
}

/**
 * Returns the file name of segment `number` in the history that leads to `end`. A segment that contains a timeline
 * switch is named after the newer timeline.
 */
export function getSegmentFileName(end: Position, number: number, segmentBytes: number): string {
  return segmentFile(timelineAt(end, (number + 1) * segmentBytes), number, segmentBytes);
}

/** Returns the timeline of the WAL just before `address`. */
function timelineAt({ timeline, history }: Position, address: number): number {
  return history.find(({ endLsn }) => Number(parseLsn(endLsn)) >= address)?.timeline ?? timeline;
}
