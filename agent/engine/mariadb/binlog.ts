/**
 * Reads a file of the binary or relay log: which transactions are whole in it, and where each begins.
 *
 * The end of the file of a server that was killed can be inside an event or a transaction. Only what is whole counts,
 * as for the server itself when it starts.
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

/** The flag of a GTID event whose transaction has no event of its own at the end. */
const STANDALONE = 1;
export interface Transaction {
  gtid: Gtid;
  /** The file in which it begins, and where. */
  file: string;
  from: number;
  /** Where it ends, in the file that is walked. */
  to: number;
}

/** A transaction whose end has not come yet. */
export interface Unfinished extends Omit<Transaction, "to"> {
  isStandalone: boolean;
}

export interface WalkEnd {
  /** The last GTID of each server id before this file. */
  before: Gtid[];
  /** Where the description of the format ends. */
  beginsAt: number;
  /** Whether the server has closed the file by a stop in good order. */
  isClosed: boolean;
  /** Where the last whole transaction ends. */
  wholeTo: number;
  /** What continues in the next file. A binary log changes files between transactions, a relay log after any event. */
  unfinished: Unfinished | null;
}

interface WalkStart {
  /** The beginning of an event; by default that of the file. */
  from?: number | undefined;
  /** What the file before it has left. */
  unfinished?: Unfinished | null;
}

/**
 * Walks a file, and stops at the first event that is not whole. Throws the system's error, or an Error if it is no such
 * file.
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

/** The last GTID of each server id before a file. Throws as `walkLog` does. */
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
    // A relay log has its upstream's description too, and that counts for what follows.
    else if (event.type === FORMAT_DESCRIPTION) events.hasChecksums = describesChecksums(event);
    else if (event.type === GTID_LIST) end.before = gtidList(event.bytes);
    else if (event.type === STOP) end.isClosed = true;
    else if (event.type === START_ENCRYPTION) throw new Error("the binary log is encrypted: set encrypt_binlog = OFF");
    else if (group !== null && endsGroup(event, group.isStandalone, events.hasChecksums)) {
      onTransaction({ gtid: group.gtid, file: group.file, from: group.from, to: next });
      group = null;
      end.wholeTo = next;
    }
    // Where a file ends otherwise, events may be missing.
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

/** What `gtidList` reads, behind the event's header. */
export function gtidListBody(gtids: readonly Gtid[]): Buffer {
  // The server pads an empty list.
  const body = Buffer.alloc(Math.max(6, 4 + gtids.length * LIST_ENTRY_BYTES));
  let at = body.writeUInt32LE(gtids.length);
  for (const { domain, server, sequence } of gtids)
    at = body.writeBigUInt64LE(BigInt(sequence), body.writeUInt32LE(server, body.writeUInt32LE(domain, at)));
  return body;
}

/** A transaction ends with its commit; a statement that stands alone, such as DDL, with itself. */
export function endsGroup(event: Event, isStandalone: boolean, hasChecksums: boolean): boolean {
  if (event.type === XID || event.type === XA_PREPARE) return true;
  // A commit is too short to be compressed.
  if (event.type === QUERY_COMPRESSED) return isStandalone;
  if (event.type !== QUERY) return false;
  return isStandalone || /^(?:COMMIT|ROLLBACK)$/i.test(statementOf(event.bytes, hasChecksums));
}

/** The whole transactions of a relay log behind sequence number `after`. Those up to it are applied. */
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
