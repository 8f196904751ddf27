/** Reads a MySQL binary log file, and finds its complete transactions and their offsets. */
import { open } from "node:fs/promises";
import { type BinlogEvent, BinlogEventReader, HEADER_BYTES, IN_USE, MAGIC_BYTES, STOP } from "../binlog/log/events.ts";
import type { LogBookmark, LogScan, NumberedTransaction } from "../binlog/log/newest-file.ts";
import { countGtids, type GtidSet, type Interval, NO_GTIDS, union } from "./gtid.ts";

/** Event types, as MySQL's documentation of its binary log numbers them. */
const GTID = 33;
export const PREVIOUS_GTIDS = 35;
const TAGGED_GTID = 42;

export interface BinlogFile extends LogScan<GtidSet> {
  /** The GTIDs in the earlier files. */
  before: GtidSet;
  /** The offset at which the format description event ends. */
  beginsAt: number;
}

interface WalkBinlogOptions {
  /**
   * The GTIDs that the server has, but that are in no log file. After a clone these are the copied transactions, which
   * the files never mention.
   */
  purged?: GtidSet;
  onTransaction?: (transaction: NumberedTransaction, gtid: { uuid: string; number: number }) => void;
  /** Where to begin. The default is the start of the file. */
  from?: Pick<LogBookmark, "at" | "after"> | null;
}

/**
 * Reads up to the first incomplete event. The result omits everything before `from`. Throws the system's error, or an
 * Error if the file cannot be parsed.
 */
export async function walkBinlog(path: string, options: WalkBinlogOptions = {}): Promise<BinlogFile> {
  await using file = await open(path, "r");
  return await walk(new BinlogEventReader(file), options);
}

/** Returns the GTIDs in the files before this one, from its Previous_gtids event. */
export async function readPreviousGtids(path: string): Promise<GtidSet> {
  await using file = await open(path, "r");
  const events = new BinlogEventReader(file);
  const first = await events.readFormatDescription();
  const second = await events.readAt(MAGIC_BYTES + first.bytes.length);
  if (second?.type !== PREVIOUS_GTIDS) throw new Error(`${path} does not say what was written before it`);
  return parsePreviousGtids(second.bytes);
}

async function walk(
  events: BinlogEventReader,
  { purged = NO_GTIDS, onTransaction = () => {}, from = null }: WalkBinlogOptions,
): Promise<BinlogFile> {
  const first = await events.readFormatDescription();
  const beginsAt = MAGIC_BYTES + first.bytes.length;
  let before: GtidSet = purged;
  let [sequence, isClosed] = [from?.after ?? 0, false];
  let completeTo = from?.at ?? beginsAt;
  let transaction: (TransactionBegin & { from: number; to: number }) | null = null;
  const written = new Map<string, Interval[]>();
  for (let offset = completeTo; ;) {
    const event = events.readBuffered(offset) ?? (await events.readAt(offset));
    if (event === null) break;
    const next = offset + event.bytes.length;
    const begin = parseBeginEvent(event);
    if (event.type === PREVIOUS_GTIDS) {
      before = union(parsePreviousGtids(event.bytes), purged);
      sequence = countGtids(before);
    } else if (begin !== null) transaction = { ...begin, from: offset, to: offset + begin.length };
    else if (event.type === STOP) isClosed = true;
    if (transaction !== null && next >= transaction.to) {
      sequence += 1;
      onTransaction({ sequence, from: transaction.from, to: next }, transaction);
      add(written, transaction);
      transaction = null;
      completeTo = next;
    }
    offset = next;
  }
  const held = union(before, written);
  return { before, held, beginsAt, completeTo, isClosed: isClosed && (first.flags & IN_USE) === 0 };
}

/** Extends the last interval if it can, because most transactions directly follow the previous one. */
function add(set: Map<string, Interval[]>, { uuid, number }: TransactionBegin): void {
  const intervals = set.get(uuid) ?? [];
  const last = intervals.at(-1);
  if (last?.last === number - 1) last.last = number;
  else intervals.push({ first: number, last: number });
  set.set(uuid, intervals);
}

interface TransactionBegin {
  /** Includes the tag, if there is one. */
  uuid: string;
  number: number;
  /** When the transaction was committed on the original server. */
  wallMs: number;
  /** The size of the whole transaction, this event included. */
  length: number;
}

const UUID_BYTES = 16;
/**
 * The offset of the commit time. It follows the header, the flags, the UUID, the number, and the fields for parallel
 * replication.
 */
const COMMIT_TIME = HEADER_BYTES + 1 + UUID_BYTES + 8 + 1 + 8 + 8;
const TIME_BYTES = 7;
/** If the highest bit of the commit time is set, the commit time on the original server follows. */
const HAS_ORIGINAL_TIME = 0x80;

/** Returns null unless the event begins a transaction. */
export function parseBeginEvent({ type, bytes }: BinlogEvent): TransactionBegin | null {
  if (type !== GTID) return type === TAGGED_GTID ? parseTaggedBegin(bytes) : null;
  const at = HEADER_BYTES + 1;
  const hasOriginal = (bytes.readUInt8(COMMIT_TIME + TIME_BYTES - 1) & HAS_ORIGINAL_TIME) !== 0;
  const time = COMMIT_TIME + (hasOriginal ? TIME_BYTES : 0);
  return {
    uuid: readUuid(bytes, at),
    wallMs: (bytes.readUIntLE(time, 6) + bytes.readUInt8(time + 6) * 2 ** 48) / 1_000,
    number: Number(bytes.readBigUInt64LE(at + UUID_BYTES)),
    length: readLengthEncoded(bytes, COMMIT_TIME + TIME_BYTES * (hasOriginal ? 2 : 1)),
  };
}

/** The field numbers of a tagged GTID event. The fields in between are integers too, and some may be omitted. */
const FIELDS = { uuid: 1, number: 2, tag: 3, commitTime: 6, originalTime: 7, length: 8 };

/**
 * The body starts with a version, a size, and the number of the last field that readers must know. Then each field
 * follows, preceded by its number.
 */
function parseTaggedBegin(bytes: Buffer): TransactionBegin {
  let at = HEADER_BYTES;
  // Reads a variable-length integer. The count of trailing one bits in the first byte is the count of further bytes.
  const next = (): bigint => {
    let size = 1;
    for (let first = bytes.readUInt8(at); first & 1; first >>= 1) size += 1;
    const raw = BigInt(`0x${Buffer.from(bytes.subarray(at, (at += size)).toReversed()).toString("hex")}`);
    return raw >> BigInt(Math.min(size, 8));
  };
  const begin = { uuid: "", number: 0, wallMs: 0, length: 0 };
  for (let skipped = 0; skipped < 3; skipped += 1) next();
  while (begin.length === 0) {
    const field = Number(next());
    if (field === FIELDS.uuid) {
      begin.uuid = readUuid(Buffer.from(Array.from({ length: UUID_BYTES }, () => Number(next()))), 0);
      continue;
    }
    const value = next();
    // The lowest bit is the sign.
    if (field === FIELDS.number) begin.number = Number(value >> 1n);
    else if (field === FIELDS.tag && value > 0) begin.uuid += `:${bytes.toString("latin1", at, (at += Number(value)))}`;
    else if (field === FIELDS.commitTime || field === FIELDS.originalTime) begin.wallMs = Number(value) / 1_000;
    else if (field === FIELDS.length) begin.length = Number(value);
  }
  return begin;
}

/**
 * Reads a length-encoded integer of MySQL's protocol. A small value is one byte; otherwise the first byte gives the
 * size.
 */
function readLengthEncoded(bytes: Buffer, at: number): number {
  const first = bytes.readUInt8(at);
  if (first < 251) return first;
  if (first === 252) return bytes.readUInt16LE(at + 1);
  return first === 253 ? bytes.readUIntLE(at + 1, 3) : Number(bytes.readBigUInt64LE(at + 1));
}

function readUuid(bytes: Buffer, at: number): string {
  const hex = bytes.toString("hex", at, at + UUID_BYTES);
  return hex.replace(/^(.{8})(.{4})(.{4})(.{4})(.{12})$/, "$1-$2-$3-$4-$5");
}

/** A set with tags has this byte before and after the count of its UUIDs, and a tag after each UUID. */
const WITH_TAGS = 1;

/** Parses a Previous_gtids event. Each server has a UUID and a list of intervals, whose ends are exclusive. */
export function parsePreviousGtids(bytes: Buffer): GtidSet {
  let at = HEADER_BYTES;
  const count = () => {
    at += 8;
    return Number(bytes.readBigUInt64LE(at - 8));
  };
  const set = new Map<string, Interval[]>();
  const hasTags = bytes.readUInt8(at + 7) === WITH_TAGS;
  const servers = bytes.readUIntLE(at + Number(hasTags), 6);
  at += 8;
  for (let server = 0; server < servers; server += 1) {
    const uuid = readUuid(bytes, at);
    at += UUID_BYTES;
    const tagBytes = hasTags ? bytes.readUInt8(at++) >> 1 : 0;
    set.set(
      tagBytes === 0 ? uuid : `${uuid}:${bytes.toString("latin1", at, (at += tagBytes))}`,
      Array.from({ length: count() }, () => ({ first: count(), last: count() - 1 })),
    );
  }
  return set;
}

/** Builds the body of a Previous_gtids event, without the header. It is the inverse of `parsePreviousGtids`. */
export function buildPreviousGtidsBody(set: GtidSet): Buffer {
  const count = (value: number): Buffer => {
    const bytes = Buffer.alloc(8);
    bytes.writeBigUInt64LE(BigInt(value));
    return bytes;
  };
  const hasTags = [...set.keys()].some((source) => source.includes(":"));
  const parts: Buffer[] = [];
  for (const [source, intervals] of set) {
    const [uuid = "", tag = ""] = source.split(":");
    parts.push(Buffer.from(uuid.replaceAll("-", ""), "hex"));
    if (hasTags) parts.push(Buffer.of(tag.length << 1), Buffer.from(tag, "latin1"));
    parts.push(count(intervals.length));
    for (const { first, last } of intervals) parts.push(count(first), count(last + 1));
  }
  const size = hasTags ? Buffer.of(WITH_TAGS, ...count(set.size).subarray(0, 6), WITH_TAGS) : count(set.size);
  return Buffer.concat([size, ...parts]);
}
