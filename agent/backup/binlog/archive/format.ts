/** What the archive must know of an engine's binary log. `../../mariadb/archive.ts` and `../../mysql/archive.ts` supply it. */
import { createHash } from "node:crypto";
import type { Event } from "../../../engine/binlog/log/events.ts";

/** `source` is the domain and server id on MariaDB, and the UUID and tag on MySQL. */
export interface Gtid {
  source: string;
  number: number;
}

/** A place in a dataservice's history. The position is MariaDB's sequence number, or MySQL's count of GTIDs. */
export interface Point {
  timeline: number;
  position: number;
}

/** The GTIDs up to a place in a log. */
export interface GtidState extends Point {
  /** False for the position of a MariaDB backup that does not name a reign. */
  readonly isTimelineKnown: boolean;
  /** Where the timelines before this one end, oldest first. */
  history: () => Point[];
  /** Tells this state from another one at the same position. */
  digest: () => string;
  /** As the server prints it. */
  text: () => string;
  /** Where `add` would lead. */
  after: (gtid: Gtid) => Point;
  add: (gtid: Gtid) => void;
  covers: (other: GtidState) => boolean;
  /** Whether it has the transaction that follows `before` in a log. Throws if it has another one in its place. */
  has: (gtid: Gtid, before: GtidState) => boolean;
  /** The body of the event that begins a file with this state. */
  encode: () => Buffer;
}

/** The first event of a transaction. */
export interface Begin {
  gtid: Gtid;
  wallMs: number;
  /** MariaDB: `wallMs` is when the last statement began, and this is how long it took, if its last event says so. */
  tookMs?: (last: Event) => number;
  /** Whether this event is its last one. `bytes`: its size so far. Of a large event only the beginning is given. */
  endsWith: (event: Event, bytes: number, hasChecksums: boolean) => boolean;
}

export interface LogFormat {
  /** The type and the flags of the event that says what came before a file. */
  stateEvent: { type: number; flags: number };
  /** `unlogged`: GTIDs that the server has, and that no file of its log mentions. */
  decode: (event: Buffer, systemId: string, unlogged: string) => GtidState;
  /** Throws on any other text than a server's. */
  parse: (text: string, systemId: string) => GtidState;
  /** Null for any other event. */
  beginOf: (event: Event) => Begin | null;
  textOf: (gtid: Gtid) => string;
}

export function digestOf(text: string): string {
  return createHash("sha256").update(text).digest("hex").slice(0, 8);
}
