/** Reads the events of a binary or relay log. MariaDB and MySQL frame them alike. */
import { open, type FileHandle } from "node:fs/promises";
import { crc32 } from "node:zlib";

export const MAGIC_BYTES = 4;
export const HEADER_BYTES = 19;
export const LENGTH_AT = 9;
export const FLAGS_AT = 17;
export const CHECKSUM_BYTES = 4;
const CHUNK_BYTES = 1_048_576;
const MAX_READ_BYTES = 2 ** 31 - 1;

/** Event types. */
export const QUERY = 2;
export const STOP = 3;
export const FORMAT_DESCRIPTION = 15;
export const XID = 16;

/** The first byte of a file that MySQL has encrypted. */
export const ENCRYPTED = 0xfd;

/**
 * LOG_EVENT_BINLOG_IN_USE_F. The server clears this flag of the format description event when it closes the file
 * cleanly.
 */
export const IN_USE = 1;

/**
 * Whether a server is writing to this file, or was when it died. An encrypted file hides the flag, and counts as in
 * use. Throws the system's error.
 */
export async function isInUse(path: string): Promise<boolean> {
  await using file = await open(path, "r");
  const { buffer } = await file.read({ buffer: Buffer.alloc(MAGIC_BYTES + HEADER_BYTES), position: 0 });
  return buffer[0] === ENCRYPTED || (buffer.readUInt16LE(MAGIC_BYTES + FLAGS_AT) & IN_USE) !== 0;
}

export interface BinlogEvent {
  type: number;
  server: number;
  flags: number;
  bytes: Buffer;
}

export function parseEvent(bytes: Buffer): BinlogEvent {
  return { type: bytes.readUInt8(4), server: bytes.readUInt32LE(5), flags: bytes.readUInt16LE(FLAGS_AT), bytes };
}

/** Reads events through a buffered window of the file, because there are many and most are small. */
export class BinlogEventReader {
  readonly #file: FileHandle;
  #window = Buffer.alloc(0);
  #windowStart = 0;
  hasChecksums = false;

  constructor(file: FileHandle) {
    this.#file = file;
  }

  /** Reads the format description event, which comes first. Throws if the file is encrypted or is not a binary log. */
  async readFormatDescription(): Promise<BinlogEvent> {
    await this.#load(0, MAGIC_BYTES);
    if (this.#window[0] === ENCRYPTED) throw new Error("the binary log is encrypted");
    const first = await this.readAt(MAGIC_BYTES);
    if (first?.type !== FORMAT_DESCRIPTION) throw new Error("it does not begin as a binary log does");
    this.hasChecksums = describesChecksums(first);
    return first;
  }

  /** Returns the event at `offset`, or null if it is truncated or damaged. */
  async readAt(offset: number): Promise<BinlogEvent | null> {
    if (this.#lengthAt(offset) === null) await this.#load(offset, HEADER_BYTES);
    const length = this.#lengthAt(offset);
    if (length !== null && this.#slice(offset, length) === null) await this.#load(offset, length);
    return this.readBuffered(offset);
  }

  /**
   * The synchronous form of `readAt`, because an `await` costs more than parsing an event. It also returns null if the
   * event is not in the window.
   */
  readBuffered(offset: number): BinlogEvent | null {
    const length = this.#lengthAt(offset);
    const bytes = length === null || length < HEADER_BYTES ? null : this.#slice(offset, length);
    if (bytes === null) return null;
    const event = parseEvent(bytes);
    return this.hasChecksums && event.type !== FORMAT_DESCRIPTION && !hasValidChecksum(bytes) ? null : event;
  }

  #lengthAt(offset: number): number | null {
    return this.#slice(offset, HEADER_BYTES)?.readUInt32LE(LENGTH_AT) ?? null;
  }

  #slice(offset: number, length: number): Buffer | null {
    const start = offset - this.#windowStart;
    return start >= 0 && start + length <= this.#window.length ? this.#window.subarray(start, start + length) : null;
  }

  async #load(offset: number, length: number): Promise<void> {
    // A damaged length field can have any value, and Node aborts on a read of 2 GiB.
    if (length > CHUNK_BYTES && (length > MAX_READ_BYTES || offset + length > (await this.#file.stat()).size)) return;
    const buffer = Buffer.allocUnsafe(Math.max(CHUNK_BYTES, length));
    const { bytesRead } = await this.#file.read({ buffer, position: offset });
    this.#window = buffer.subarray(0, bytesRead);
    this.#windowStart = offset;
  }
}

/** In a format description event, the byte before the checksum says whether the other events have checksums. */
export function describesChecksums({ bytes }: BinlogEvent): boolean {
  return bytes.readUInt8(bytes.length - CHECKSUM_BYTES - 1) === 1;
}

/** Returns the SQL text of a query event. */
export function parseQueryStatement(bytes: Buffer, hasChecksums: boolean): string {
  const database = bytes.readUInt8(HEADER_BYTES + 8);
  const variables = bytes.readUInt16LE(HEADER_BYTES + 11);
  const from = HEADER_BYTES + 13 + variables + database + 1;
  return bytes.toString("utf8", from, bytes.length - (hasChecksums ? CHECKSUM_BYTES : 0));
}

export function hasValidChecksum(bytes: Buffer): boolean {
  const end = bytes.length - CHECKSUM_BYTES;
  return crc32(bytes.subarray(0, end)) === bytes.readUInt32LE(end);
}
