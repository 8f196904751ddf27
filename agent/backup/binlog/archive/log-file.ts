/**
 * Reads a binary log file, live or archived, one transaction at a time. It reads in chunks, so a large event is never
 * held in memory in full.
 */
import { type FileHandle, open } from "node:fs/promises";
import { crc32 } from "node:zlib";
import {
  CHECKSUM_BYTES,
  describesChecksums,
  ENCRYPTED,
  type BinlogEvent,
  parseEvent,
  FLAGS_AT,
  FORMAT_DESCRIPTION,
  HEADER_BYTES,
  IN_USE,
  hasValidChecksum,
  LENGTH_AT,
  MAGIC_BYTES,
} from "../../../engine/binlog/log/events.ts";
import type { TransactionStart, Gtid, GtidState, BinlogFormat } from "./format.ts";

export const CHUNK_BYTES = 1_048_576;
const END_POSITION_AT = 13;
/** Event types. */
const INCIDENT = 26;
const START_ENCRYPTION = 164;

/** The settings for reading the binary logs of one dataservice. */
export interface LogReadOptions {
  format: BinlogFormat;
  systemId: string;
  /** GTIDs that the server has, and that no file of its log mentions. */
  unlogged: string;
  /** Called whenever a chunk has been read. */
  onProgress: () => void;
}

export interface ByteRange {
  from: number;
  to: number;
}

export interface Transaction extends ByteRange {
  gtid: Gtid;
  wallMs: number;
  /**
   * The duration of the last statement. It is accurate only in the log of the server that first wrote the transaction,
   * because a replica adds its lag.
   */
  tookMs: number;
}

export interface LogFileHeader {
  /** The magic number and the format description event. */
  description: Buffer;
  hasChecksums: boolean;
  state: GtidState;
  /** The size of the header, which is the offset of the first transaction. */
  bytes: number;
}

export class EncryptedLog extends Error {}

/** Parses the header of a log file. Throws unless `start`, the beginning of the file, contains the complete header. */
export function parseLogHeader(start: Buffer, { format, systemId, unlogged }: LogReadOptions): LogFileHeader {
  const eventAt = (at: number): BinlogEvent => {
    const length = at + HEADER_BYTES <= start.length ? start.readUInt32LE(at + LENGTH_AT) : 0;
    if (length < HEADER_BYTES || at + length > start.length) throw new Error("it does not begin as a binary log does");
    return parseEvent(start.subarray(at, at + length));
  };
  if (start[0] === ENCRYPTED) throw new EncryptedLog();
  const first = eventAt(MAGIC_BYTES);
  const descriptionEnd = MAGIC_BYTES + first.bytes.length;
  const second = eventAt(descriptionEnd);
  if (second.type === START_ENCRYPTION) throw new EncryptedLog();
  const hasChecksums = describesChecksums(first);
  if (
    first.type !== FORMAT_DESCRIPTION ||
    second.type !== format.stateEvent.type ||
    (hasChecksums && !hasValidChecksum(second.bytes))
  )
    throw new Error("it does not say which GTIDs came before it");
  const description = Buffer.from(start.subarray(0, descriptionEnd));
  // The in-use flag is cleared, as in a closed file. The event's checksum stays valid, because the server computes it
  // without that flag.
  description.writeUInt16LE(first.flags & ~IN_USE, MAGIC_BYTES + FLAGS_AT);
  const state = format.decode(second.bytes, systemId, unlogged);
  return { description, hasChecksums, state, bytes: descriptionEnd + second.bytes.length };
}

export class LogFile {
  readonly path: string;
  readonly head: LogFileHeader;
  /** The byte offset at which the next scan starts. */
  offset: number;
  readonly #file: FileHandle;
  readonly #reading: LogReadOptions;

  private constructor(path: string, file: FileHandle, head: LogFileHeader, reading: LogReadOptions) {
    this.path = path;
    this.head = head;
    this.offset = head.bytes;
    this.#file = file;
    this.#reading = reading;
  }

  static async open(path: string, reading: LogReadOptions): Promise<LogFile> {
    const file = await open(path, "r");
    try {
      return new LogFile(path, file, parseLogHeader(await readChunk(file, 0, CHUNK_BYTES), reading), reading);
    } catch (error) {
      await file.close();
      if (error instanceof EncryptedLog) throw error;
      throw new Error(`${path}: ${(error as Error).message}`, { cause: error });
    }
  }

  close(): Promise<void> {
    return this.#file.close();
  }

  /** Builds the header of a new file that holds this file's transactions after `state`. */
  buildHeader(state: GtidState): Buffer {
    const { description, hasChecksums } = this.head;
    const { type, flags } = this.#reading.format.stateEvent;
    const header = description.subarray(MAGIC_BYTES, MAGIC_BYTES + HEADER_BYTES);
    const event = Buffer.concat([header, state.encode(), Buffer.alloc(hasChecksums ? CHECKSUM_BYTES : 0)]);
    event.writeUInt8(type, 4);
    event.writeUInt32LE(event.length, LENGTH_AT);
    event.writeUInt32LE(description.length + event.length, END_POSITION_AT);
    event.writeUInt16LE(flags, FLAGS_AT);
    const checksumOffset = event.length - CHECKSUM_BYTES;
    if (hasChecksums) event.writeUInt32LE(crc32(event.subarray(0, checksumOffset)), checksumOffset);
    return Buffer.concat([description, event]);
  }

  /**
   * Calls `take` for each complete transaction, starting at `offset`, until `take` returns false. The next scan starts
   * with the transaction that was declined.
   */
  async scan(take: (transaction: Transaction) => boolean): Promise<"declined" | "end" | "damaged"> {
    const { format, onProgress } = this.#reading;
    const { hasChecksums } = this.head;
    let begin: (TransactionStart & { from: number }) | null = null;
    // An incident event means that changes are missing from the log. It is copied with the next transaction, so that a
    // replay stops there.
    let incident: number | null = null;
    const offer = (
      { gtid, wallMs, tookMs, from }: TransactionStart & { from: number },
      to: number,
      last?: BinlogEvent,
    ): boolean => {
      if (!take({ gtid, wallMs, tookMs: (last && tookMs?.(last)) ?? 0, from: incident ?? from, to })) return false;
      [this.offset, begin, incident] = [to, null, null];
      return true;
    };
    const { size } = await this.#file.stat();
    let [chunk, chunkFrom]: [Buffer, number] = [Buffer.alloc(0), this.offset];
    for (let at = this.offset; at + HEADER_BYTES <= size;) {
      const left = chunkFrom + chunk.length - at;
      if (left < HEADER_BYTES || left < chunk.readUInt32LE(at - chunkFrom + LENGTH_AT)) {
        [chunk, chunkFrom] = [await readChunk(this.#file, at, Math.min(CHUNK_BYTES, size - at)), at];
        onProgress();
        if (chunk.length < HEADER_BYTES) break;
      }
      const length = chunk.readUInt32LE(at - chunkFrom + LENGTH_AT);
      if (length < HEADER_BYTES) return "damaged";
      const next = at + length;
      if (next > size) break;
      const event = parseEvent(chunk.subarray(at - chunkFrom, next - chunkFrom));
      if (
        hasChecksums &&
        !(length > event.bytes.length ? await this.#hasValidChecksum(at, next) : hasValidChecksum(event.bytes))
      )
        return "damaged";
      const begun = format.parseTransactionStart(event);
      if (begun) {
        if (begin && !offer(begin, at)) return "declined";
        begin = { ...begun, from: at };
      } else if (begin === null) {
        if (event.type === INCIDENT) incident ??= at;
      } else if (begin.endsWith(event, next - begin.from, hasChecksums) && !offer(begin, next, event))
        return "declined";
      at = next;
    }
    return "end";
  }

  /** The bytes of these ranges, in chunks. */
  async *read(ranges: readonly ByteRange[]): AsyncGenerator<Buffer> {
    for (const { from, to } of ranges)
      for (let at = from; at < to;) {
        const chunk = await readChunk(this.#file, at, Math.min(CHUNK_BYTES, to - at));
        if (chunk.length === 0) throw new Error(`${this.path} has become shorter`);
        this.#reading.onProgress();
        at += chunk.length;
        yield chunk;
      }
  }

  /** Whether `stat`, taken from the file's path, still describes the open file, and the file has not been truncated. */
  async isSameFile(stat: { ino: number; size: number }): Promise<boolean> {
    return (await this.#file.stat()).ino === stat.ino && stat.size >= this.offset;
  }

  async #hasValidChecksum(from: number, to: number): Promise<boolean> {
    let sum = 0;
    for await (const chunk of this.read([{ from, to: to - CHECKSUM_BYTES }])) sum = crc32(chunk, sum);
    return sum === (await readChunk(this.#file, to - CHECKSUM_BYTES, CHECKSUM_BYTES)).readUInt32LE();
  }
}

/** Appends a range to the list, and merges it with the last one if they are adjacent. */
export function appendRange(ranges: ByteRange[], { from, to }: ByteRange): void {
  const last = ranges.at(-1);
  if (last?.to === from) last.to = to;
  else ranges.push({ from, to });
}

async function readChunk(file: FileHandle, position: number, length: number): Promise<Buffer> {
  const { buffer, bytesRead } = await file.read({ buffer: Buffer.allocUnsafe(length), position });
  return buffer.subarray(0, bytesRead);
}
