/**
 * The engine-specific parts of the binary log format that the archive needs. `../../mariadb/archive.ts` and
 * `../../mysql/archive.ts` implement them.
 */
import { createHash } from "node:crypto";
import type { BinlogEvent } from "../../../engine/binlog/log/events.ts";

/** `source` is the domain and server id on MariaDB, and the UUID and tag on MySQL. */
export interface Gtid {
  source: string;
  number: number;
}

/** A point in a dataservice's history. The position is MariaDB's sequence number, or MySQL's count of GTIDs. */
export interface HistoryPoint {
  timeline: number;
  position: number;
}

/** The GTIDs of all transactions up to some point in a binary log. */
export interface GtidState extends HistoryPoint {
  /** False for a MariaDB backup whose GTID position does not show which timeline it is on. */
  readonly isTimelineKnown: boolean;
  /** Where the timelines before this one end, oldest first. */
  history: () => HistoryPoint[];
  /** A short hash that distinguishes this state from another one at the same position. */
  digest: () => string;
  /** Formats the GTIDs as the server prints them. */
  text: () => string;
  /** Returns the point that `add` would move to, without changing the state. */
  after: (gtid: Gtid) => HistoryPoint;
  add: (gtid: Gtid) => void;
  covers: (other: GtidState) => boolean;
  /**
   * Whether this state contains `gtid`. `before` is the state just before `gtid` in the log that is being read. Throws
   * if this state has a different transaction at that position.
   */
  has: (gtid: Gtid, before: GtidState) => boolean;
  /**
   * Encodes the state as the body of the event that starts a log file: MariaDB's Gtid_list, or MySQL's Previous_gtids.
   */
  encode: () => Buffer;
}

/** What the GTID event at the start of a transaction says about it. */
export interface TransactionStart {
  gtid: Gtid;
  wallMs: number;
  /**
   * MariaDB only, where `wallMs` is the start of the transaction's last statement. Returns that statement's duration,
   * if the transaction's last event records it.
   */
  tookMs?: (last: BinlogEvent) => number;
  /**
   * Whether `event` is the transaction's last event. `bytes` is the transaction's size so far. For a large event, only
   * its beginning is passed.
   */
  endsWith: (event: BinlogEvent, bytes: number, hasChecksums: boolean) => boolean;
}

export interface BinlogFormat {
  /** The type and flags of the event that lists the GTIDs before a file. */
  stateEvent: { type: number; flags: number };
  /** Decodes that event. `unlogged` lists the GTIDs that the server has, but that no file of its log mentions. */
  decode: (event: Buffer, systemId: string, unlogged: string) => GtidState;
  /** Parses GTIDs as the server prints them, and throws on any other text. */
  parse: (text: string, systemId: string) => GtidState;
  /** Parses the GTID event that starts a transaction. Returns null for any other event. */
  parseTransactionStart: (event: BinlogEvent) => TransactionStart | null;
  formatGtid: (gtid: Gtid) => string;
}

export function shortDigest(text: string): string {
  return createHash("sha256").update(text).digest("hex").slice(0, 8);
}
