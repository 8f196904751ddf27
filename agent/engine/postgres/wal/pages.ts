/** Reads the WAL in `pg_wal` page by page. A page is valid only if its header matches its position. */
import { closeSync, openSync, readdirSync, readSync } from "node:fs";
import { join } from "node:path";
import { SEGMENT_HEADER_BYTES, parseSegmentHeader, parseSegment, type SegmentHeader } from "./segments.ts";

/** The size of one read. A scan goes from page to page, and in a failover it usually covers only a few. */
const READ_BYTES = 64 * 1_024;
const SHORT_HEADER_BYTES = 24;
const LONG_HEADER_BYTES = 40;
const PAGE_SIZE_AT = 36;
/** Bits of a page's `xlp_info`. */
const FIRST_IS_CONTINUED = 0x1;
const LONG_HEADER = 0x2;
const KNOWN_BITS = 0xf;

export interface LogPage {
  /** The whole page, its header included. */
  bytes: Buffer;
  headerBytes: number;
  timeline: number;
  /**
   * How many bytes of a record that began on an earlier page remain, on this page and after it (`xlp_rem_len`). It is 0
   * if there is no such record.
   */
  continuedBytes: number;
}

/**
 * Reads the pages of one timeline. WAL positions are byte offsets held in numbers, which are exact up to 2^53. No
 * server gets that far.
 */
export class LogPages {
  readonly timeline: number;
  readonly segmentBytes: number;
  readonly pageBytes: number;
  readonly #directory: string;
  readonly #head: SegmentHeader & { magic: number };
  #open: { number: number; fd: number } | null = null;
  #read: { from: number; bytes: Buffer } | null = null;
  #last: { address: number; page: LogPage | null } | null = null;

  private constructor(directory: string, timeline: number, head: SegmentHeader & { magic: number; pageBytes: number }) {
    this.#directory = directory;
    this.#head = head;
    this.timeline = timeline;
    this.segmentBytes = head.segmentBytes;
    this.pageBytes = head.pageBytes;
  }

  /** Returns null if the timeline has no valid segment to take the format from. The caller must close the result. */
  static open(dataDirectory: string, timeline: number): LogPages | null {
    const directory = join(dataDirectory, "pg_wal");
    for (const file of readdirSync(directory)) {
      if (parseSegment(file, 1)?.timeline !== timeline || file.endsWith(".partial")) continue;
      const head = readHeader(join(directory, file));
      if (head) return new LogPages(directory, timeline, head);
    }
    return null;
  }

  close(): void {
    if (this.#open) closeSync(this.#open.fd);
    this.#open = null;
    this.#read = null;
    this.#last = null;
  }

  [Symbol.dispose](): void {
    this.close();
  }

  /**
   * Returns the page that begins at `address`, or null if it was never written, or belongs to another position, another
   * cluster or a later timeline.
   */
  page(address: number): LogPage | null {
    // The last page is cached, because a scan requests it again for each of its records.
    if (this.#last?.address !== address) this.#last = { address, page: this.#checkedPage(address) };
    return this.#last.page;
  }

  #checkedPage(address: number): LogPage | null {
    const bytes = this.#bytesAt(address);
    if (!bytes || bytes.readUInt16LE(0) !== this.#head.magic) return null;
    const info = bytes.readUInt16LE(2);
    const timeline = bytes.readUInt32LE(4);
    const isFirst = address % this.segmentBytes === 0;
    if ((info & ~KNOWN_BITS) !== 0 || ((info & LONG_HEADER) !== 0) !== isFirst) return null;
    if (timeline > this.timeline || Number(bytes.readBigUInt64LE(8)) !== address) return null;
    if (isFirst && !this.#isFromThisCluster(bytes)) return null;
    const continuedBytes = (info & FIRST_IS_CONTINUED) === 0 ? 0 : bytes.readUInt32LE(16);
    return { bytes, headerBytes: isFirst ? LONG_HEADER_BYTES : SHORT_HEADER_BYTES, timeline, continuedBytes };
  }

  /**
   * Returns the unvalidated WAL bytes from `from` up to, but not including, `until`. The result is shorter if a file is
   * missing or truncated.
   */
  raw(from: number, until: number): Buffer {
    const parts: Buffer[] = [];
    let at = from;
    while (at < until) {
      const start = at - (at % this.pageBytes);
      const page = this.#bytesAt(start);
      if (!page) break;
      const part = page.subarray(at - start, Math.min(this.pageBytes, until - start));
      parts.push(part);
      at += part.length;
    }
    return Buffer.concat(parts);
  }

  #isFromThisCluster(bytes: Buffer): boolean {
    const head = parseSegmentHeader(bytes);
    return head?.systemId === this.#head.systemId && head.segmentBytes === this.segmentBytes;
  }

  #bytesAt(address: number): Buffer | null {
    const { pageBytes } = this;
    const known = this.#read;
    if (!known || address < known.from || address + pageBytes > known.from + known.bytes.length) {
      this.#read = this.#readAt(address);
    }
    const { from, bytes } = this.#read ?? { from: address, bytes: Buffer.alloc(0) };
    const page = bytes.subarray(address - from, address - from + pageBytes);
    return page.length === pageBytes ? page : null;
  }

  #readAt(address: number): { from: number; bytes: Buffer } | null {
    const number = Math.floor(address / this.segmentBytes);
    const fd = this.#openSegment(number);
    if (fd === null) return null;
    const offset = address % this.segmentBytes;
    const bytes = Buffer.allocUnsafe(Math.min(READ_BYTES, this.segmentBytes - offset));
    return { from: address, bytes: bytes.subarray(0, readSync(fd, bytes, 0, bytes.length, offset)) };
  }

  #openSegment(number: number): number | null {
    if (this.#open?.number === number) return this.#open.fd;
    this.close();
    const fd = openIfExists(join(this.#directory, segmentFile(this.timeline, number, this.segmentBytes)));
    if (fd !== null) this.#open = { number, fd };
    return fd;
  }
}

function openIfExists(path: string): number | null {
  try {
    return openSync(path, "r");
  } catch (error) {
    if ((error as NodeJS.ErrnoException).code === "ENOENT") return null;
    throw error;
  }
}

/** The name of a segment's file. */
export function segmentFile(timeline: number, number: number, segmentBytes: number): string {
  const perLog = 2 ** 32 / segmentBytes;
  const hex = (value: number) => value.toString(16).toUpperCase().padStart(8, "0");
  return `${hex(timeline)}${hex(Math.floor(number / perLog))}${hex(number % perLog)}`;
}

/** Returns null if the header is invalid, or if the server has just recycled the file. */
function readHeader(path: string): (SegmentHeader & { magic: number; pageBytes: number }) | null {
  const fd = openIfExists(path);
  if (fd === null) return null;
  try {
    const bytes = Buffer.alloc(SEGMENT_HEADER_BYTES);
    const head =
      readSync(fd, bytes, 0, SEGMENT_HEADER_BYTES, 0) === SEGMENT_HEADER_BYTES ? parseSegmentHeader(bytes) : null;
    const pageBytes = bytes.readUInt32LE(PAGE_SIZE_AT);
    const isValid = pageBytes >= 1_024 && head !== null && head.segmentBytes % pageBytes === 0;
    return isValid ? { ...head, magic: bytes.readUInt16LE(0), pageBytes } : null;
  } finally {
    closeSync(fd);
  }
}

/** Returns null, without calling `work`, if the timeline has no segment. */
export function withPages<T>(dataDirectory: string, timeline: number, work: (pages: LogPages) => T): T | null {
  using pages = LogPages.open(dataDirectory, timeline);
  if (!pages) return null;
  return work(pages);
}
