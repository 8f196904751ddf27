/** Reads the events of a binary or relay log. MariaDB and MySQL frame them alike. */
import { open, type FileHandle } from "node:fs/promises";
import zlib from "node:zlib";
import portableCrc32 from "crc-32";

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
  const file = await open(path, "r");
  try {
    const { buffer } = await file.read({ buffer: Buffer.alloc(MAGIC_BYTES + HEADER_BYTES), position: 0 });
    return buffer[0] === ENCRYPTED || (buffer.readUInt16LE(MAGIC_BYTES + FLAGS_AT) & IN_USE) !== 0;
  } finally {
    await file.close();
  }
}

export interface Event {
  type: number;
  server: number;
  flags: number;
  bytes: Buffer;
}

export function eventOf(bytes: Buffer): Event {
  return { type: bytes.readUInt8(4), server: bytes.readUInt32LE(5), flags: bytes.readUInt16LE(FLAGS_AT), bytes };
}

/** Reads events through a buffered window of the file, because there are many and most are small. */
export class Events {
  readonly #file: FileHandle;
  #window = Buffer.alloc(0);
  #begins = 0;
  hasChecksums = false;

  constructor(file: FileHandle) {
    this.#file = file;
  }

  /** Reads the format description event, which comes first. Throws if the file is encrypted or is not a binary log. */
  async description(): Promise<Event> {
    await this.#load(0, MAGIC_BYTES);
    if (this.#window[0] === ENCRYPTED) throw new Error("the binary log is encrypted");
    const first = await this.at(MAGIC_BYTES);
    if (first?.type !== FORMAT_DESCRIPTION) throw new Error("it does not begin as a binary log does");
    this.hasChecksums = describesChecksums(first);
    return first;
  }

  /** Returns the event at `offset`, or null if it is truncated or damaged. */
  async at(place: number): Promise<Event | null> {
    if (this.#lengthAt(place) === null) await this.#load(place, HEADER_BYTES);
    const length = this.#lengthAt(place);
    if (length !== null && this.#part(place, length) === null) await this.#load(place, length);
    return this.loaded(place);
  }

  /**
   * The synchronous form of `readAt`, because an `await` costs more than parsing an event. It also returns null if the
   * event is not in the window.
   */
  loaded(place: number): Event | null {
    const length = this.#lengthAt(place);
    const bytes = length === null || length < HEADER_BYTES ? null : this.#part(place, length);
    if (bytes === null) return null;
    const event = eventOf(bytes);
    return this.hasChecksums && event.type !== FORMAT_DESCRIPTION && !isSound(bytes) ? null : event;
  }

  #lengthAt(place: number): number | null {
    return this.#part(place, HEADER_BYTES)?.readUInt32LE(LENGTH_AT) ?? null;
  }

  #part(place: number, length: number): Buffer | null {
    const start = place - this.#begins;
    return start >= 0 && start + length <= this.#window.length ? this.#window.subarray(start, start + length) : null;
  }

  async #load(place: number, length: number): Promise<void> {
    // A damaged length field can have any value, and Node aborts on a read of 2 GiB.
    if (length > CHUNK_BYTES && (length > MAX_READ_BYTES || place + length > (await this.#file.stat()).size)) return;
    const buffer = Buffer.allocUnsafe(Math.max(CHUNK_BYTES, length));
    const { bytesRead } = await this.#file.read({ buffer, position: place });
    this.#window = buffer.subarray(0, bytesRead);
    this.#begins = place;
  }
}

/** In a format description event, the byte before the checksum says whether the other events have checksums. */
export function describesChecksums({ bytes }: Event): boolean {
  return bytes.readUInt8(bytes.length - CHECKSUM_BYTES - 1) === 1;
}

/** Returns the SQL text of a query event. */
export function statementOf(bytes: Buffer, hasChecksums: boolean): string {
  const database = bytes.readUInt8(HEADER_BYTES + 8);
  const variables = bytes.readUInt16LE(HEADER_BYTES + 11);
  const from = HEADER_BYTES + 13 + variables + database + 1;
  return bytes.toString("utf8", from, bytes.length - (hasChecksums ? CHECKSUM_BYTES : 0));
}

export function isSound(bytes: Buffer): boolean {
  const end = bytes.length - CHECKSUM_BYTES;
  return crc32(bytes.subarray(0, end)) === bytes.readUInt32LE(end);
}

/** Returns the unsigned checksum of `bytes`. With `before`, the checksum of earlier bytes, it covers both. */
export function crc32WithoutZlib(bytes: Uint8Array, before = 0): number {
  return portableCrc32.buf(bytes, before) >>> 0;
}

/** Node's own function is faster, but Node 20 has it only since 20.15. */
export const crc32: typeof crc32WithoutZlib = (zlib as Partial<typeof zlib>).crc32 ?? crc32WithoutZlib;
