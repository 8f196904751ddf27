/**
 * Reads a binary log or relay log file, and finds its complete transactions and their offsets.
 *
 * If the server was killed, the file can end in the middle of an event or a transaction. Only complete transactions
 * count, as in the server's own crash recovery.
 */
import { open } from "node:fs/promises";
import { type Applied, type Gtid, isLeftOver } from "./gtid.ts";
import {
  HEADER_BYTES,
  describesChecksums,
  Events,
  MAGIC_BYTES,
  IN_USE,
  FORMAT_DESCRIPTION,
  QUERY,
  STOP,
  statementOf,
  XID,
  type Event,
} from "../binlog/log/events.ts";
import { logFiles } from "../binlog/log/files.ts";

/** Event types, as in MariaDB's `log_event.h`. */
const ROTATE = 4;
const XA_PREPARE = 38;
export const GTID = 162;
export const GTID_LIST = 163;
const START_ENCRYPTION = 164;
const QUERY_COMPRESSED = 165;

/** The flag of a GTID event whose transaction has no commit event. */
const STANDALONE = 1;
export interface Transaction {
  gtid: Gtid;
  /** The file and the offset at which the transaction begins. */
  file: string;
  from: number;
  /** The offset at which it ends, in the file that is being read. */
  to: number;
}

/** A transaction whose end has not been read yet. */
export interface Unfinished extends Omit<Transaction, "to"> {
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
  wholeTo: number;
  /**
   * The transaction that continues in the next file. A binary log only rotates between transactions, but a relay log
   * can rotate after any event.
   */
  unfinished: Unfinished | null;
}

interface WalkStart {
  /** The offset of an event. The default is the file's first event. */
  from?: number | undefined;
  /** The transaction that the previous file left unfinished. */
  unfinished?: Unfinished | null;
}

/**
 * Reads a file up to the first incomplete event. Throws the system's error, or an Error if the file is not a log file.
 */
export async function walkLog(
  path: string,
  onTransaction: (transaction: Transaction) => void,
  { from = MAGIC_BYTES, unfinished = null }: WalkStart = {},
): Promise<WalkEnd> {
  const file = await open(path, "r");
  try {
    return await walk(new Events(file), onTransaction, { path, from, unfinished });
  } finally {
    await file.close();
  }
}

/** Returns the last GTID of each server id before this file, from its GTID list event. Throws like `walkLog`. */
export async function readBefore(path: string): Promise<Gtid[]> {
  const file = await open(path, "r");
  try {
    const events = new Events(file);
    for (let place = MAGIC_BYTES; ;) {
      const event = await events.at(place);
      if (event?.type === GTID_LIST) return gtidList(event.bytes);
      if (event === null || event.type === GTID) return [];
      place += event.bytes.length;
    }
  } finally {
    await file.close();
  }
}

async function walk(
  events: Events,
  onTransaction: (one: Transaction) => void,
  { path, from, unfinished }: { path: string; from: number; unfinished: Unfinished | null },
): Promise<WalkEnd> {
  const end: WalkEnd = { before: [], beginsAt: 0, isClosed: false, wholeTo: from, unfinished: null };
  let group = unfinished;
  const first = await events.description();
  end.beginsAt = MAGIC_BYTES + first.bytes.length;
  const wasClosed = (first.flags & IN_USE) === 0;
  for (let place = from; ;) {
    const event = events.loaded(place) ?? (await events.at(place));
    if (event === null) break;
    const next = place + event.bytes.length;
    if (event.type === GTID) group = { ...gtidOf(event), file: path, from: place };
    // A relay log also contains the upstream's format description, which applies to the events after it.
    else if (event.type === FORMAT_DESCRIPTION) events.hasChecksums = describesChecksums(event);
    else if (event.type === GTID_LIST) end.before = gtidList(event.bytes);
    else if (event.type === STOP) end.isClosed = true;
    else if (event.type === START_ENCRYPTION) throw new Error("the binary log is encrypted: set encrypt_binlog = OFF");
    else if (group !== null && endsGroup(event, group.isStandalone, events.hasChecksums)) {
      onTransaction({ gtid: group.gtid, file: group.file, from: group.from, to: next });
      group = null;
      end.wholeTo = next;
    }
    // A transaction only continues after a rotate event. If the file ends in any other way, events may be missing.
    end.unfinished = event.type === ROTATE ? group : null;
    place = next;
  }
  return { ...end, isClosed: end.isClosed && wasClosed };
}

export function gtidOf({ server, bytes }: Event): { gtid: Gtid; isStandalone: boolean } {
  const sequence = Number(bytes.readBigUInt64LE(HEADER_BYTES));
  const domain = bytes.readUInt32LE(HEADER_BYTES + 8);
  return { gtid: { domain, server, sequence }, isStandalone: (bytes.readUInt8(HEADER_BYTES + 12) & STANDALONE) !== 0 };
}

const LIST_COUNT_MASK = 0x0fff_ffff;
const LIST_ENTRY_BYTES = 16;

export function gtidList(bytes: Buffer): Gtid[] {
  const count = bytes.readUInt32LE(HEADER_BYTES) & LIST_COUNT_MASK;
  return Array.from({ length: count }, (_, index) => {
    const at = HEADER_BYTES + 4 + index * LIST_ENTRY_BYTES;
    const sequence = Number(bytes.readBigUInt64LE(at + 8));
    return { domain: bytes.readUInt32LE(at), server: bytes.readUInt32LE(at + 4), sequence };
  });
}

/** Builds the body of a GTID list event, without the header. It is the inverse of `parseGtidList`. */
export function gtidListBody(gtids: readonly Gtid[]): Buffer {
  // The server pads an empty list.
  const body = Buffer.alloc(Math.max(6, 4 + gtids.length * LIST_ENTRY_BYTES));
  let at = body.writeUInt32LE(gtids.length);
  for (const { domain, server, sequence } of gtids)
    at = body.writeBigUInt64LE(BigInt(sequence), body.writeUInt32LE(server, body.writeUInt32LE(domain, at)));
  return body;
}

/** A transaction ends with its commit event. A standalone statement, such as DDL, is its own end. */
export function endsGroup(event: Event, isStandalone: boolean, hasChecksums: boolean): boolean {
  if (event.type === XID || event.type === XA_PREPARE) return true;
  // A commit is too short to be compressed.
  if (event.type === QUERY_COMPRESSED) return isStandalone;
  if (event.type !== QUERY) return false;
  return isStandalone || /^(?:COMMIT|ROLLBACK)$/i.test(statementOf(event.bytes, hasChecksums));
}

/**
 * Finds the complete transactions in a relay log after sequence number `after`, up to which the replica has applied.
 */
export async function receivedAfter(
  index: string,
  after: number,
  dataDirectory: string,
  applied?: Applied,
): Promise<{ last: Gtid[]; first: Transaction | null }> {
  const last = new Map<number, Gtid>();
  let first: Transaction | null = null;
  const note = (transaction: Transaction) => {
    if (transaction.gtid.sequence <= after || (applied && isLeftOver(transaction.gtid, applied))) return;
    first ??= transaction;
    last.set(transaction.gtid.server, transaction.gtid);
  };
  let unfinished: Unfinished | null = null;
  for (const file of await logFiles(index, dataDirectory)) ({ unfinished } = await walkLog(file, note, { unfinished }));
  return { last: [...last.values()], first };
}
