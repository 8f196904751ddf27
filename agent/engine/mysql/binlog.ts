/** Reads a file of MySQL's binary log: which transactions are whole in it, and where each begins. */
import { open } from "node:fs/promises";
import { type Event, Events, HEADER_BYTES, IN_USE, MAGIC_BYTES, STOP } from "../binlog/log/events.ts";
import type { Place, Reading } from "../binlog/log/newest-file.ts";
import type { Numbered } from "../binlog/log/tail.ts";
import { countOf, type GtidSet, type Interval, NONE, union } from "./gtid.ts";

/** Event types, as MySQL's documentation of its binary log numbers them. */
const GTID = 33;
const PREVIOUS_GTIDS = 35;
const TAGGED_GTID = 42;

export interface BinlogFile extends Reading<GtidSet> {
  /** What the files before it hold. */
  before: GtidSet;
  /** Where the description of the format ends. */
  beginsAt: number;
}

interface Walking {
  /**
   * What the server has and no file of its log. After a copy these are the copied transactions, and the files never
   * mention them.
   */
  purged?: GtidSet;
  onTransaction?: (one: Numbered, gtid: { uuid: string; number: number }) => void;
  /** Where to begin; by default at the start. */
  from?: Pick<Place, "at" | "after"> | null;
}

/**
 * Stops at the first event that is not whole. The result lacks what is before `from`. Throws the system's error, or an
 * Error if it cannot be understood.
 */
export async function walkBinlog(path: string, walking: Walking = {}): Promise<BinlogFile> {
  const file = await open(path, "r");
  try {
    return await walk(new Events(file), walking);
  } finally {
    await file.close();
  }
}

/** What the files before a file of the log hold. */
export async function heldBefore(path: string): Promise<GtidSet> {
  const file = await open(path, "r");
  try {
    const events = new Events(file);
    const first = await events.description();
    const second = await events.at(MAGIC_BYTES + first.bytes.length);
    if (second?.type !== PREVIOUS_GTIDS) throw new Error(`${path} does not say what was written before it`);
    return previousGtids(second.bytes);
  } finally {
    await file.close();
  }
}

async function walk(
  events: Events,
  { purged = NONE, onTransaction = () => {}, from = null }: Walking,
): Promise<BinlogFile> {
  const first = await events.description();
  const beginsAt = MAGIC_BYTES + first.bytes.length;
  let before: GtidSet = purged;
  let [sequence, isClosed] = [from?.after ?? 0, false];
  let wholeTo = from?.at ?? beginsAt;
  let transaction: (Begin & { from: number; to: number }) | null = null;
  const written = new Map<string, Interval[]>();
  for (let place = wholeTo; ;) {
    const event = events.loaded(place) ?? (await events.at(place));
    if (event === null) break;
    const next = place + event.bytes.length;
    if (event.type === TAGGED_GTID) throw new Error("it has GTIDs with tags, which Interrex does not read");
    if (event.type === PREVIOUS_GTIDS) {
      before = union(previousGtids(event.bytes), purged);
      sequence = countOf(before);
    } else if (event.type === GTID) {
      const begin = beginOf(event);
      transaction = { ...begin, from: place, to: place + begin.length };
    } else if (event.type === STOP) isClosed = true;
    if (transaction !== null && next >= transaction.to) {
      sequence += 1;
      onTransaction({ sequence, from: transaction.from, to: next }, transaction);
      add(written, transaction);
      transaction = null;
      wholeTo = next;
    }
    place = next;
  }
  const held = union(before, written);
  return { before, held, beginsAt, wholeTo, isClosed: isClosed && (first.flags & IN_USE) === 0 };
}

/** Most transactions follow the one before them. */
function add(set: Map<string, Interval[]>, { uuid, number }: Begin): void {
  const intervals = set.get(uuid) ?? [];
  const last = intervals.at(-1);
  if (last?.last === number - 1) last.last = number;
  else intervals.push({ first: number, last: number });
  set.set(uuid, intervals);
}

interface Begin {
  uuid: string;
  number: number;
  /** The size of the whole transaction, this event included. */
  length: number;
}

const UUID_BYTES = 16;
/** Behind the event's header: flags, UUID, number, and what parallel replicas need. */
const COMMIT_TIME = HEADER_BYTES + 1 + UUID_BYTES + 8 + 1 + 8 + 8;
const TIME_BYTES = 7;
/** The highest bit of the time of the commit says that the time on the first server follows. */
const HAS_ORIGINAL_TIME = 0x80;

function beginOf({ bytes }: Event): Begin {
  const at = HEADER_BYTES + 1;
  const hasOriginal = (bytes.readUInt8(COMMIT_TIME + TIME_BYTES - 1) & HAS_ORIGINAL_TIME) !== 0;
  return {
    uuid: uuidAt(bytes, at),
    number: Number(bytes.readBigUInt64LE(at + UUID_BYTES)),
    length: lengthAt(bytes, COMMIT_TIME + TIME_BYTES * (hasOriginal ? 2 : 1)),
  };
}

/** A number as in MySQL's protocol: small ones are one byte, and others begin with one that tells their size. */
function lengthAt(bytes: Buffer, at: number): number {
  const first = bytes.readUInt8(at);
  if (first < 251) return first;
  if (first === 252) return bytes.readUInt16LE(at + 1);
  return first === 253 ? bytes.readUIntLE(at + 1, 3) : Number(bytes.readBigUInt64LE(at + 1));
}

function uuidAt(bytes: Buffer, at: number): string {
  const hex = bytes.toString("hex", at, at + UUID_BYTES);
  return hex.replace(/^(.{8})(.{4})(.{4})(.{4})(.{12})$/, "$1-$2-$3-$4-$5");
}

/** For each server its UUID, and its intervals with the number behind each. */
function previousGtids(bytes: Buffer): GtidSet {
  let at = HEADER_BYTES;
  const count = () => {
    at += 8;
    return Number(bytes.readBigUInt64LE(at - 8));
  };
  const set = new Map<string, Interval[]>();
  const servers = count();
  // With tags the set is written in another way, which this byte tells.
  if (bytes.readUInt8(at - 1) !== 0) throw new Error("it has GTIDs with tags, which Interrex does not read");
  for (let server = 0; server < servers; server += 1) {
    const uuid = uuidAt(bytes, at);
    at += UUID_BYTES;
    set.set(
      uuid,
      Array.from({ length: count() }, () => ({ first: count(), last: count() - 1 })),
    );
  }
  return set;
}
