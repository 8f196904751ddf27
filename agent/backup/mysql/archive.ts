/** MySQL's binary log format, for the archive. A position is a count of GTIDs. */
import { lsnBytes } from "#shared/domain/position.ts";
import { digestOf, type Gtid, type GtidState, type LogFormat, type Point } from "../binlog/archive/format.ts";
import { beginOf, PREVIOUS_GTIDS, previousGtids, previousGtidsBody } from "../../engine/mysql/binlog.ts";
import {
  countOf,
  type GtidSet,
  type Interval,
  parseGtidSet,
  positionOf,
  textOfSet,
  timelineOf,
  union,
  without,
} from "../../engine/mysql/gtid.ts";

/** LOG_EVENT_IGNORABLE_F marks an event that a reader may skip. */
const IGNORABLE = 0x80;

export const MYSQL_LOG: LogFormat = {
  stateEvent: { type: PREVIOUS_GTIDS, flags: IGNORABLE },
  decode: (event, systemId, unlogged) => new State(union(previousGtids(event), parseGtidSet(unlogged)), systemId),
  parse: (text, systemId) => new State(parseGtidSet(text), systemId),
  beginOf: (event) => {
    const begin = beginOf(event);
    if (begin === null) return null;
    const { uuid: source, number, wallMs, length } = begin;
    return { gtid: { source, number }, wallMs, endsWith: (_, bytes) => bytes >= length };
  },
  textOf: ({ source, number }) => `${source}:${number}`,
};

class State implements GtidState {
  readonly isTimelineKnown = true;
  timeline: number;
  position: number;
  readonly #set: Map<string, Interval[]>;
  readonly #systemId: string;

  constructor(set: GtidSet, systemId: string) {
    this.#set = new Map([...union(new Map(), set)].map(([source, each]) => [source, [...each]]));
    this.#systemId = systemId;
    this.position = countOf(set);
    this.timeline = positionOf({ systemId, held: set }).timeline;
  }

  history(): Point[] {
    const { history } = positionOf({ systemId: this.#systemId, held: this.#set });
    return history.map(({ timeline, endLsn }) => ({ timeline, position: Number(lsnBytes(endLsn)) }));
  }

  digest(): string {
    return digestOf(this.text());
  }

  text(): string {
    return textOfSet(this.#sorted());
  }

  after({ source }: Gtid): Point {
    const begun = this.#set.has(source) ? null : timelineOf(this.#systemId, source);
    return { timeline: begun ?? this.timeline, position: this.position + 1 };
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
    return without((other as State).#set, this.#set).size === 0;
  }

  has({ source, number }: Gtid): boolean {
    return this.#set.get(source)?.some(({ first, last }) => first <= number && number <= last) ?? false;
  }

  encode(): Buffer {
    return previousGtidsBody(this.#sorted());
  }

  #sorted(): GtidSet {
    return new Map([...this.#set].toSorted(([a], [b]) => (a < b ? -1 : 1)));
  }
}
