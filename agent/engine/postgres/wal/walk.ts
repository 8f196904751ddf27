/**
 * Finds where the WAL of a dead server ends, the way the server's own recovery would: record by record, checking each
 * one's checksum and its pointer to the previous record, up to the first invalid one.
 *
 * This WAL contains everything that a primary acknowledged before it was killed, even if no replica received it.
 * Records that were written but never flushed count too: they were not acknowledged to any client, and keeping them is
 * harmless.
 *
 * The agent reads the files itself, because many installations lack `pg_waldump`, and the server must not be started
 * before the failover. The format is the same from PostgreSQL 13 to 18.
 */
import { parseLsn, formatLsn, type Lsn } from "#shared/domain/position.ts";
import { crc32c } from "../files/crc32c.ts";
import { type LogPage, type LogPages, withPages } from "./pages.ts";

/**
 * A record header (`XLogRecord`) holds the total length, the transaction ID, the position of the previous record, the
 * record type and the checksum.
 */
const RECORD_HEADER_BYTES = 24;
const PREVIOUS_AT = 8;
const INFO_AT = 16;
const MANAGER_AT = 17;
const CHECKSUM_AT = 20;
/** Records begin at multiples of this. */
const ALIGNMENT = 8;
/** A WAL switch (`XLOG_SWITCH`), the record that ends a segment early, is type 0x40 of resource manager 0. */
const SWITCH_INFO = 0x40;
const KIND_MASK = 0xf0;
/** The maximum length of a record, which limits the backward search for a record's start. */
const MAX_RECORD_BYTES = 1_020 * 1_024 * 1_024;

/** How far a walk has come. All WAL before `end` consists of complete records. */
export interface WalkPosition {
  end: number;
  /** Where the last record begins, or null if none has been read yet. */
  previous: number | null;
  /** False if the walk stopped at its byte limit, and not at the end of the WAL. */
  isEnd: boolean;
}

/**
 * Finds a record start from which the WAL can be read forward to `lsn`, a position known to be in the WAL. Returns null
 * if the WAL is unreadable there.
 */
export function findWalkStart(pages: LogPages, lsn: Lsn): WalkPosition | null {
  const known = Number(parseLsn(lsn));
  const { pageBytes, segmentBytes } = pages;
  // Start here if possible, because the previous segment may already be deleted.
  if (known % segmentBytes === 0 && pages.page(known)?.continuedBytes === 0) return startAt(known);
  for (let address = pageStart(Math.max(0, known - 1), pageBytes); address >= 0; address -= pageBytes) {
    if (known - address > MAX_RECORD_BYTES) return null;
    const page = pages.page(address);
    // No pages are written after a WAL switch, but the first page of a segment must exist.
    if (!page && address % segmentBytes === 0) return null;
    if (!page) continue;
    const first = address + page.headerBytes + aligned(page.continuedBytes);
    // No record begins on a page that an earlier record fills to its end.
    if (first < address + pageBytes && first <= Math.max(known, address + page.headerBytes)) return startAt(first);
  }
  return null;
}

function startAt(address: number): WalkPosition {
  return { end: address, previous: null, isEnd: false };
}

/** Reads records from `start` until the WAL ends, or at least `limitBytes` have been read. */
export function walkRecords(pages: LogPages, start: WalkPosition, limitBytes: number): WalkPosition {
  let { end, previous } = start;
  while (end - start.end < limitBytes) {
    const record = readRecord(pages, end, previous);
    if (!record) return { end, previous, isEnd: true };
    previous = record.begin;
    end = record.end;
  }
  return { end, previous, isEnd: false };
}

/**
 * Returns how many bytes before the page boundary `end` belong to an incomplete record, or 0 if that is unknown. Only
 * headers are read, so it does not matter whether the rest of the record has arrived since. Spec: CHOOSE-9
 */
export function partialBytesBefore(pages: LogPages, end: number): number {
  const { pageBytes } = pages;
  const last = pages.page(end - pageBytes);
  if (!last) return 0;
  // The last page may be filled exactly by the end of a complete record.
  if (last.headerBytes + aligned(last.continuedBytes) === pageBytes) return 0;
  const first = findWalkStart(pages, formatLsn(BigInt(end - 1)))?.end;
  if (first === undefined) return 0;
  const address = pageStart(first, pageBytes);
  const page = pages.page(address);
  if (!page) return 0;
  for (let at = first - address; at < pageBytes;) {
    const length = page.bytes.readUInt32LE(at);
    if (length < RECORD_HEADER_BYTES) return 0;
    if (at + length > pageBytes) return end - address - (at === page.headerBytes ? 0 : at);
    at += aligned(length);
  }
  return 0;
}

/**
 * Reads a timeline's records from just before `address`, and returns the byte position at which they end or first pass
 * it. Returns null if the timeline has no WAL there.
 */
export function findEndNear(dataDirectory: string, timeline: number, address: number): number | null {
  return withPages(dataDirectory, timeline, (pages) => {
    const start = findWalkStart(pages, formatLsn(BigInt(address)));
    return start && walkRecords(pages, start, address - start.end + 1).end;
  });
}

/** The end of a walk as an LSN. */
export function walkedLsn({ end }: WalkPosition): Lsn {
  return formatLsn(BigInt(end));
}

/**
 * Reads the record that begins at `from`, or after the page header there. Returns null if it is incomplete or invalid.
 */
function readRecord(pages: LogPages, from: number, previous: number | null): { begin: number; end: number } | null {
  const { pageBytes } = pages;
  let address = pageStart(from, pageBytes);
  let page = pages.page(address);
  if (!page) return null;
  // A page that begins with the rest of an earlier record says so in its header. Otherwise its first record begins
  // right after the header.
  const begin = from === address ? from + page.headerBytes : from;
  if (from === address && page.continuedBytes > 0) return null;
  let at = begin - address;
  const length = page.bytes.readUInt32LE(at);
  if (length < RECORD_HEADER_BYTES || length > MAX_RECORD_BYTES) return null;
  const header = Buffer.alloc(RECORD_HEADER_BYTES);
  let checksum = 0;
  for (let done = 0; ;) {
    const part = page.bytes.subarray(at, Math.min(pageBytes, at + length - done));
    if (done < RECORD_HEADER_BYTES) {
      part.copy(header, done);
      const isHeaderComplete = done + part.length >= RECORD_HEADER_BYTES;
      if (isHeaderComplete && !hasValidPreviousPointer(header, previous, begin)) return null;
    }
    checksum = crc32c(part.subarray(Math.max(0, RECORD_HEADER_BYTES - done)), checksum);
    done += part.length;
    at += part.length;
    if (done === length) break;
    address += pageBytes;
    page = readContinuationPage(pages, address, length - done);
    if (!page) return null;
    at = page.headerBytes;
  }
  if (crc32c(header.subarray(0, CHECKSUM_AT), checksum) !== header.readUInt32LE(CHECKSUM_AT)) return null;
  const end = address + aligned(at);
  return { begin, end: isSwitch(header) ? nextSegment(end, pages.segmentBytes) : end };
}

function readContinuationPage(pages: LogPages, address: number, leftBytes: number): LogPage | null {
  const page = pages.page(address);
  return page?.continuedBytes === leftBytes ? page : null;
}

/**
 * Checks the record's pointer to the previous record. A stale record in a recycled file still points to its old
 * position.
 */
function hasValidPreviousPointer(header: Buffer, previous: number | null, begin: number): boolean {
  const stated = Number(header.readBigUInt64LE(PREVIOUS_AT));
  return previous === null ? stated < begin : stated === previous;
}

function isSwitch(header: Buffer): boolean {
  return header[MANAGER_AT] === 0 && ((header[INFO_AT] ?? 0) & KIND_MASK) === SWITCH_INFO;
}

function nextSegment(end: number, segmentBytes: number): number {
  return Math.ceil(end / segmentBytes) * segmentBytes;
}

function pageStart(address: number, pageBytes: number): number {
  return address - (address % pageBytes);
}

function aligned(bytes: number): number {
  return Math.ceil(bytes / ALIGNMENT) * ALIGNMENT;
}
