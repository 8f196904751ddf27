/** MySQL's binary log format, for the archive. A position is a count of GTIDs. */
import { parseLsn } from "#shared/domain/position.ts";
import {
  shortDigest,
  type Gtid,
  type GtidState,
  type BinlogFormat,
  type HistoryPoint,
} from "../binlog/archive/format.ts";
import {
  parseBeginEvent,
  PREVIOUS_GTIDS,
  parsePreviousGtids,
  buildPreviousGtidsBody,
} from "../../engine/mysql/binlog.ts";
import {
  countGtids,
  type GtidSet,
  type Interval,
  parseGtidSet,
  computeMysqlPosition,
  formatGtidSet,
  parseMarkerTimeline,
  union,
  difference,
} from "../../engine/mysql/gtid.ts";

/** LOG_EVENT_IGNORABLE_F marks an event that a reader may skip. */
const IGNORABLE = 0x80;

export const MYSQL_LOG: BinlogFormat = {
  stateEvent: { type: PREVIOUS_GTIDS, flags: IGNORABLE },
  decode: (event, systemId, unlogged) =>
    new MysqlGtidState(union(parsePreviousGtids(event), parseGtidSet(unlogged)), systemId),
  parse: (text, systemId) => new MysqlGtidState(parseGtidSet(text), systemId),
  parseTransactionStart: (event) => {
    const begin = parseBeginEvent(event);
    if (begin === null) return null;
    const { uuid: source, number, wallMs, length } = begin;
    return { gtid: { source, number }, wallMs, endsWith: (_, bytes) => bytes >= length };
  },
  formatGtid: ({ source, number }) => `${source}:${number}`,
};

class MysqlGtidState implements GtidState {
  readonly isTimelineKnown = true;
  timeline: number;
  position: number;
  readonly #set: Map<string, Interval[]>;
  readonly #systemId: string;

  constructor(set: GtidSet, systemId: string) {
    this.#set = new Map([...union(new Map(), set)].map(([source, each]) => [source, [...each]]));
    this.#systemId = systemId;
    this.position = countGtids(set);
    this.timeline = computeMysqlPosition({ systemId, held: set }).timeline;
  }

  history(): HistoryPoint[] {
    const { history } = computeMysqlPosition({ systemId: this.#systemId, held: this.#set });
    return history.map(({ timeline, endLsn }) => ({ timeline, position: Number(parseLsn(endLsn)) }));
  }

  digest(): string {
    return shortDigest(this.text());
  }

  text(): string {
    return formatGtidSet(this.#sorted());
  }

  after({ source }: Gtid): HistoryPoint {
    const newTimeline = this.#set.has(source) ? null : parseMarkerTimeline(this.#systemId, source);
    return { timeline: newTimeline ?? this.timeline, position: this.position + 1 };
  }

  add(gtid: Gtid): void {
    Object.assign(this, this.after(gtid));
    const { source, number } = gtid;
    const last = this.#set.get(source)?.at(-1);
    if (last?.last === number - 1) return void (last.last = number);
    const added = union(this.#set, new Map([[source, [{ first: number, last: number }]]]));
    this.#set.set(source, [...(added.get(source) ?? [])]);
  }

  covers(other: GtidState): boolean {
    return difference((other as MysqlGtidState).#set, this.#set).size === 0;
  }

  has({ source, number }: Gtid): boolean {
    return this.#set.get(source)?.some(({ first, last }) => first <= number && number <= last) ?? false;
  }

  encode(): Buffer {
    return buildPreviousGtidsBody(this.#sorted());
  }

  #sorted(): GtidSet {
    return new Map([...this.#set].toSorted(([a], [b]) => (a < b ? -1 : 1)));
  }
}
