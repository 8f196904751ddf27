/**
 * MariaDB's binary log format, for the archive. A position is a sequence number in the GTID domain in which the
 * primaries write.
 */
import { parseLsn } from "#shared/domain/position.ts";
import {
  shortDigest,
  type Gtid as ArchivedGtid,
  type GtidState,
  type BinlogFormat,
  type HistoryPoint,
} from "../binlog/archive/format.ts";
import { HEADER_BYTES, QUERY } from "../../engine/binlog/log/events.ts";
import {
  endsGroup,
  GTID,
  GTID_LIST,
  parseGtidList,
  buildGtidListBody,
  parseGtidEvent,
} from "../../engine/mariadb/binlog.ts";
import {
  type Gtid,
  formatGtid,
  findLastGtid,
  parseGtids,
  computeMariadbPosition,
  getGtidTimeline,
} from "../../engine/mariadb/gtid.ts";

export const MARIADB_LOG: BinlogFormat = {
  stateEvent: { type: GTID_LIST, flags: 0 },
  decode: (event) => new MariadbGtidState(parseGtidList(event)),
  parse: (text) => new MariadbGtidState(parseGtids(text)),
  parseTransactionStart: (event) => {
    if (event.type !== GTID) return null;
    const { gtid, isStandalone } = parseGtidEvent(event);
    return {
      gtid: { source: `${gtid.domain}-${gtid.server}`, number: gtid.sequence },
      wallMs: event.bytes.readUInt32LE(0) * 1_000,
      tookMs: ({ type, bytes }) => (isStandalone && type === QUERY ? bytes.readInt32LE(HEADER_BYTES + 4) * 1_000 : 0),
      endsWith: (last, _, hasChecksums) => endsGroup(last, isStandalone, hasChecksums),
    };
  },
  formatGtid: ({ source, number }) => `${source}-${number}`,
};

class MariadbGtidState implements GtidState {
  timeline: number;
  /** The last GTID of each domain and server id. */
  readonly #written = new Map<string, Gtid>();
  #last: Gtid | null;
  /** The last GTID of each other domain that was, or may have been, written after `#last`. */
  #otherDomains: Map<number, Gtid>;
  /** Whether another domain was certainly written after `#last`. */
  #hasOtherDomains = false;

  constructor(gtids: readonly Gtid[]) {
    const sorted = gtids.toSorted((a, b) => a.sequence - b.sequence);
    for (const gtid of sorted) this.#written.set(`${gtid.domain}-${gtid.server}`, gtid);
    const reigns = gtids.filter((gtid) => getGtidTimeline(gtid) !== null);
    const domain = (findLastGtid(reigns) ?? findLastGtid(gtids))?.domain;
    this.#last = findLastGtid(gtids.filter((gtid) => gtid.domain === domain));
    this.#otherDomains = new Map(sorted.filter((gtid) => gtid.domain !== domain).map((gtid) => [gtid.domain, gtid]));
    this.timeline = reigns.reduce((highest, gtid) => Math.max(highest, getGtidTimeline(gtid) ?? 1), 1);
  }

  get position(): number {
    return this.#last?.sequence ?? 0;
  }

  get isTimelineKnown(): boolean {
    return this.#last !== null && getGtidTimeline(this.#last) !== null;
  }

  history(): HistoryPoint[] {
    const written = [...this.#written.values()].filter(({ domain }) => domain === this.#last?.domain);
    const { history } = computeMariadbPosition({ systemId: "", written });
    return history.map(({ timeline, endLsn }) => ({ timeline, position: Number(parseLsn(endLsn)) }));
  }

  digest(): string {
    return shortDigest(this.#hasOtherDomains || this.#last === null ? this.text() : formatGtid(this.#last));
  }

  text(): string {
    return [...(this.#last ? [this.#last] : []), ...this.#otherDomains.values()].map(formatGtid).join();
  }

  after(archived: ArchivedGtid): HistoryPoint {
    const gtid = toMariadbGtid(archived);
    if (this.#isOtherDomain(gtid)) return { timeline: this.timeline, position: this.position };
    return { timeline: Math.max(this.timeline, getGtidTimeline(gtid) ?? 1), position: gtid.sequence };
  }

  add(archived: ArchivedGtid): void {
    const gtid = toMariadbGtid(archived);
    this.#written.set(archived.source, gtid);
    this.#hasOtherDomains = this.#isOtherDomain(gtid);
    if (this.#hasOtherDomains) return void this.#otherDomains.set(gtid.domain, gtid);
    this.timeline = Math.max(this.timeline, getGtidTimeline(gtid) ?? 1);
    this.#last = gtid;
    // The other domains are forgotten, because a deleted domain can start again at 1.
    if (this.#otherDomains.size > 0) this.#otherDomains = new Map();
  }

  covers(other: GtidState): boolean {
    const [own, theirs] = [this.#last, (other as MariadbGtidState).#last];
    if (own === null || theirs === null) return theirs === null;
    return own.domain === theirs.domain && (own.sequence > theirs.sequence || formatGtid(own) === formatGtid(theirs));
  }

  has(archived: ArchivedGtid, before: GtidState): boolean {
    const gtid = toMariadbGtid(archived);
    if (this.#isOtherDomain(gtid))
      return before.position < this.position || gtid.sequence <= (this.#otherDomains.get(gtid.domain)?.sequence ?? 0);
    if (gtid.sequence === this.position && gtid.server !== this.#last?.server)
      throw new Error(`it has ${formatGtid(gtid)} where the backup has ${this.text()}`);
    return gtid.sequence <= this.position;
  }

  encode(): Buffer {
    return buildGtidListBody(
      [...this.#written.values()].toSorted((a, b) => a.domain - b.domain || a.sequence - b.sequence),
    );
  }

  #isOtherDomain({ domain }: Gtid): boolean {
    return this.#last !== null && domain !== this.#last.domain;
  }
}

function toMariadbGtid({ source, number }: ArchivedGtid): Gtid {
  const dash = source.indexOf("-");
  return { domain: Number(source.slice(0, dash)), server: Number(source.slice(dash + 1)), sequence: number };
}
