/**
 * Reads a binary log or relay log file, and finds its complete transactions and their offsets.
 *
 * If the server was killed, the file can end in the middle of an event or a transaction. Only complete transactions
 * count, as in the server's own crash recovery.
 */
import { open } from "node:fs/promises";
import { type AppliedGtids, type Gtid, isLeftOver } from "./gtid.ts";
import {
  HEADER_BYTES,
  describesChecksums,
  BinlogEventReader,
  MAGIC_BYTES,
  IN_USE,
  FORMAT_DESCRIPTION,
  QUERY,
  STOP,
  parseQueryStatement,
  XID,
  type BinlogEvent,
} from "../binlog/log/events.ts";
import { listLogFiles } from "../binlog/log/files.ts";

/** Event types, as in MariaDB's `log_event.h`. */
const ROTATE = 4;
const XA_PREPARE = 38;
export const GTID = 162;
export const GTID_LIST = 163;
const START_ENCRYPTION = 164;
const QUERY_COMPRESSED = 165;

/** The flag of a GTID event whose transaction has no commit event. */
const STANDALONE = 1;
export interface MariadbLogTransaction {
  gtid: Gtid;
  /** The file and the offset at which the transaction begins. */
  file: string;
  from: number;
  /** The offset at which it ends, in the file that is being read. */
  to: number;
}

/** A transaction whose end has not been read yet. */
export interface UnfinishedTransaction extends Omit<MariadbLogTransaction, "to"> {
  isStandalone: boolean;
}

export interface WalkEnd {
  /** The last GTID of each server id before this file. */
  before: Gtid[];
  /** The offset at which the format description event ends. */
  beginsAt: number;
  /** Whether the server closed the file in a clean shutdown. */
  isClosed: boolean;
  /** The offset at which the last complete transaction ends. */
  completeTo: number;
  /**
   * The transaction that continues in the next file. A binary log only rotates between transactions, but a relay log
   * can rotate after any event.
   */
  unfinished: UnfinishedTransaction | null;
}

interface WalkStart {
  /** The offset of an event. The default is the file's first event. */
  from?: number | undefined;
  /** The transaction that the previous file left unfinished. */
  unfinished?: UnfinishedTransaction | null;
}

/**
 * Reads a file up to the first incomplete event. Throws the system's error, or an Error if the file is not a log file.
 */
export async function walkLog(
  path: string,
  onTransaction: (transaction: MariadbLogTransaction) => void,
  { from = MAGIC_BYTES, unfinished = null }: WalkStart = {},
): Promise<WalkEnd> {
  await using file = await open(path, "r");
  return await walk(new BinlogEventReader(file), onTransaction, { path, from, unfinished });
}

/** Returns the last GTID of each server id before this file, from its GTID list event. Throws like `walkLog`. */
export async function readGtidsBefore(path: string): Promise<Gtid[]> {
  await using file = await open(path, "r");
  const events = new BinlogEventReader(file);
  for (let offset = MAGIC_BYTES; ;) {
    const event = await events.readAt(offset);
    if (event?.type === GTID_LIST) return parseGtidList(event.bytes);
    if (event === null || event.type === GTID) return [];
    offset += event.bytes.length;
  }
}

async function walk(
  events: BinlogEventReader,
  onTransaction: (transaction: MariadbLogTransaction) => void,
  { path, from, unfinished }: { path: string; from: number; unfinished: UnfinishedTransaction | null },
): Promise<WalkEnd> {
  const end: WalkEnd = { before: [], beginsAt: 0, isClosed: false, completeTo: from, unfinished: null };
  let group = unfinished;
  const first = await events.readFormatDescription();
  end.beginsAt = MAGIC_BYTES + first.bytes.length;
  const wasClosed = (first.flags & IN_USE) === 0;
  for (let offset = from; ;) {
    const event = events.readBuffered(offset) ?? (await events.readAt(offset));
    if (event === null) break;
    const next = offset + event.bytes.length;
    if (event.type === GTID) group = { ...parseGtidEvent(event), file: path, from: offset };
    // A relay log also contains the upstream's format description, which applies to the events after it.
    else if (event.type === FORMAT_DESCRIPTION) events.hasChecksums = describesChecksums(event);
    else if (event.type === GTID_LIST) end.before = parseGtidList(event.bytes);
    else if (event.type === STOP) end.isClosed = true;
    else if (event.type === START_ENCRYPTION) throw new Error("the binary log is encrypted: set encrypt_binlog = OFF");
    else if (group !== null && endsGroup(event, group.isStandalone, events.hasChecksums)) {
      onTransaction({ gtid: group.gtid, file: group.file, from: group.from, to: next });
      group = null;
      end.completeTo = next;
    }
    // A transaction only continues after a rotate event. If the file ends in any other way, events may be missing.
    end.unfinished = event.type === ROTATE ? group : null;
    offset = next;
  }
  return { ...end, isClosed: end.isClosed && wasClosed };
}

export function parseGtidEvent({ server, bytes }: BinlogEvent): { gtid: Gtid; isStandalone: boolean } {
  const sequence = Number(bytes.readBigUInt64LE(HEADER_BYTES));
  const domain = bytes.readUInt32LE(HEADER_BYTES + 8);
  return { gtid: { domain, server, sequence }, isStandalone: (bytes.readUInt8(HEADER_BYTES + 12) & STANDALONE) !== 0 };
}

const LIST_COUNT_MASK = 0x0fff_ffff;
const LIST_ENTRY_BYTES = 16;

export function parseGtidList(bytes: Buffer): Gtid[] {
  const count = bytes.readUInt32LE(HEADER_BYTES) & LIST_COUNT_MASK;
  return Array.from({ length: count }, (_, index) => {
    const at = HEADER_BYTES + 4 + index * LIST_ENTRY_BYTES;
    const sequence = Number(bytes.readBigUInt64LE(at + 8));
    return { domain: bytes.readUInt32LE(at), server: bytes.readUInt32LE(at + 4), sequence };
  });
}

/** Builds the body of a GTID list event, without the header. It is the inverse of `parseGtidList`. */
export function buildGtidListBody(gtids: readonly Gtid[]): Buffer {
  // The server pads an empty list.
  const body = Buffer.alloc(Math.max(6, 4 + gtids.length * LIST_ENTRY_BYTES));
  let at = body.writeUInt32LE(gtids.length);
  for (const { domain, server, sequence } of gtids)
    at = body.writeBigUInt64LE(BigInt(sequence), body.writeUInt32LE(server, body.writeUInt32LE(domain, at)));
  return body;
}

/** A transaction ends with its commit event. A standalone statement, such as DDL, is its own end. */
export function endsGroup(event: BinlogEvent, isStandalone: boolean, hasChecksums: boolean): boolean {
  if (event.type === XID || event.type === XA_PREPARE) return true;
  // A commit is too short to be compressed.
  if (event.type === QUERY_COMPRESSED) return isStandalone;
  if (event.type !== QUERY) return false;
  return isStandalone || /^(?:COMMIT|ROLLBACK)$/i.test(parseQueryStatement(event.bytes, hasChecksums));
}

/**
 * Scans the relay log for complete transactions after the sequence number `after`, up to which the replica has applied.
 * Returns the first of them, and the last GTID of each server id.
 */
export async function readReceivedAfter(
  index: string,
  after: number,
  dataDirectory: string,
  applied?: AppliedGtids,
): Promise<{ last: Gtid[]; first: MariadbLogTransaction | null }> {
  const last = new Map<number, Gtid>();
  let first: MariadbLogTransaction | null = null;
  const record = (transaction: MariadbLogTransaction) => {
    if (transaction.gtid.sequence <= after || (applied && isLeftOver(transaction.gtid, applied))) return;
    first ??= transaction;
    last.set(transaction.gtid.server, transaction.gtid);
  };
  let unfinished: UnfinishedTransaction | null = null;
  for (const file of await listLogFiles(index, dataDirectory))
    ({ unfinished } = await walkLog(file, record, { unfinished }));
  return { last: [...last.values()], first };
}
