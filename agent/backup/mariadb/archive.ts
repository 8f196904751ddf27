/**
 * MariaDB's binary log format, for the archive. A position is a sequence number in the GTID domain in which the
 * primaries write.
 */
import { lsnBytes } from "#shared/domain/position.ts";
import {
  digestOf,
  type Gtid as ArchivedGtid,
  type GtidState,
  type LogFormat,
  type Point,
} from "../binlog/archive/format.ts";
import { HEADER_BYTES, QUERY } from "../../engine/binlog/log/events.ts";
import { endsGroup, GTID, GTID_LIST, gtidList, gtidListBody, gtidOf } from "../../engine/mariadb/binlog.ts";
import { type Gtid, gtidText, lastOf, parseGtids, positionOf, timelineOf } from "../../engine/mariadb/gtid.ts";

export const MARIADB_LOG: LogFormat = {
  stateEvent: { type: GTID_LIST, flags: 0 },
  decode: (event) => new State(gtidList(event)),
  parse: (text) => new State(parseGtids(text)),
  beginOf: (event) => {
    if (event.type !== GTID) return null;
    const { gtid, isStandalone } = gtidOf(event);
    return {
      gtid: { source: `${gtid.domain}-${gtid.server}`, number: gtid.sequence },
      wallMs: event.bytes.readUInt32LE(0) * 1_000,
      tookMs: ({ type, bytes }) => (isStandalone && type === QUERY ? bytes.readInt32LE(HEADER_BYTES + 4) * 1_000 : 0),
      endsWith: (last, _, hasChecksums) => endsGroup(last, isStandalone, hasChecksums),
    };
  },
  textOf: ({ source, number }) => `${source}-${number}`,
};

class State implements GtidState {
  timeline: number;
  /** The last GTID of each domain and server id. */
  readonly #written = new Map<string, Gtid>();
  #last: Gtid | null;
  /** The last GTID of each other domain that was, or may have been, written after `#last`. */
  #others: Map<number, Gtid>;
  /** Whether another domain was certainly written after `#last`. */
  #hasOthers = false;

  constructor(gtids: readonly Gtid[]) {
    const sorted = gtids.toSorted((a, b) => a.sequence - b.sequence);
    for (const gtid of sorted) this.#written.set(`${gtid.domain}-${gtid.server}`, gtid);
    const reigns = gtids.filter((gtid) => timelineOf(gtid) !== null);
    const domain = (lastOf(reigns) ?? lastOf(gtids))?.domain;
    this.#last = lastOf(gtids.filter((gtid) => gtid.domain === domain));
    this.#others = new Map(sorted.filter((gtid) => gtid.domain !== domain).map((gtid) => [gtid.domain, gtid]));
    this.timeline = reigns.reduce((highest, gtid) => Math.max(highest, timelineOf(gtid) ?? 1), 1);
  }

  get position(): number {
    return this.#last?.sequence ?? 0;
  }

  get isTimelineKnown(): boolean {
    return this.#last !== null && timelineOf(this.#last) !== null;
  }

  history(): Point[] {
    const written = [...this.#written.values()].filter(({ domain }) => domain === this.#last?.domain);
    const { history } = positionOf({ systemId: "", written });
    return history.map(({ timeline, endLsn }) => ({ timeline, position: Number(lsnBytes(endLsn)) }));
  }

  digest(): string {
    return digestOf(this.#hasOthers || this.#last === null ? this.text() : gtidText(this.#last));
  }

  text(): string {
    return [...(this.#last ? [this.#last] : []), ...this.#others.values()].map(gtidText).join();
  }

  after(archived: ArchivedGtid): Point {
    const gtid = gtidFrom(archived);
    if (this.#isOther(gtid)) return { timeline: this.timeline, position: this.position };
    return { timeline: Math.max(this.timeline, timelineOf(gtid) ?? 1), position: gtid.sequence };
  }

  add(archived: ArchivedGtid): void {
    const gtid = gtidFrom(archived);
    this.#written.set(archived.source, gtid);
    this.#hasOthers = this.#isOther(gtid);
    if (this.#hasOthers) return void this.#others.set(gtid.domain, gtid);
    this.timeline = Math.max(this.timeline, timelineOf(gtid) ?? 1);
    this.#last = gtid;
    // The other domains are forgotten, because a deleted domain can start again at 1.
    if (this.#others.size > 0) this.#others = new Map();
  }

  covers(other: GtidState): boolean {
    const [own, theirs] = [this.#last, (other as State).#last];
    if (own === null || theirs === null) return theirs === null;
    return own.domain === theirs.domain && (own.sequence > theirs.sequence || gtidText(own) === gtidText(theirs));
  }

  has(archived: ArchivedGtid, before: GtidState): boolean {
    const gtid = gtidFrom(archived);
    if (this.#isOther(gtid))
      return before.position < this.position || gtid.sequence <= (this.#others.get(gtid.domain)?.sequence ?? 0);
    if (gtid.sequence === this.position && gtid.server !== this.#last?.server)
      throw new Error(`it has ${gtidText(gtid)} where the backup has ${this.text()}`);
    return gtid.sequence <= this.position;
  }

  encode(): Buffer {
    return gtidListBody([...this.#written.values()].toSorted((a, b) => a.domain - b.domain || a.sequence - b.sequence));
  }

  #isOther({ domain }: Gtid): boolean {
    return this.#last !== null && domain !== this.#last.domain;
  }
}

function gtidFrom({ source, number }: ArchivedGtid): Gtid {
  const dash = source.indexOf("-");
  return { domain: Number(source.slice(0, dash)), server: Number(source.slice(dash + 1)), sequence: number };
}
