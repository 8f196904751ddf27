/**
 * Computes positions from MySQL's GTIDs.
 *
 * A GTID consists of the UUID of the server that wrote it and a number on that server. So the count of a server's GTIDs
 * measures how far its log reaches. Each reign begins with a marker, a transaction under a GTID that Interrex chooses:
 * its UUID encodes the dataservice and the timeline, and its number is the position at which the reign begins. A
 * server's GTID set therefore contains its timeline history.
 */
import type { QueryTimeline } from "../binlog/service-table.ts";
import { formatLsn, type Position } from "#shared/domain/position.ts";

/** Numbers from `first` to `last`, both included. */
export interface Interval {
  first: number;
  last: number;
}

/** The intervals for each server UUID, sorted and disjoint. A tag counts as part of the UUID. */
export type GtidSet = ReadonlyMap<string, readonly Interval[]>;

export const NO_GTIDS: GtidSet = new Map();

/** Parses a set as in `gtid_executed`. Throws on any other text. */
export function parseGtidSet(text: string): GtidSet {
  const set = new Map<string, Interval[]>();
  for (const part of text.split(",").flatMap((each) => each.trim() || [])) {
    const [uuid = "", ...fields] = part.toLowerCase().split(":");
    if (!/^[0-9a-f]{8}(?:-[0-9a-f]{4}){3}-[0-9a-f]{12}$/.test(uuid)) throw new Error(`not a set of GTIDs: ${part}`);
    let source = uuid;
    for (const field of fields) {
      const [, first, last = first] = /^(\d+)(?:-(\d+))?$/.exec(field) ?? [];
      if (first === undefined) source = `${uuid}:${field}`;
      else {
        if (!set.has(source)) set.set(source, []);
        set.get(source)?.push({ first: Number(first), last: Number(last) });
      }
    }
  }
  return set;
}

/** Formats a set as the server prints it. */
export function formatGtidSet(set: GtidSet): string {
  const range = ({ first, last }: Interval) => (first === last ? first : `${first}-${last}`);
  return [...set].map(([source, intervals]) => [source, ...intervals.map(range)].join(":")).join();
}

export function countGtids(set: GtidSet): number {
  return [...set.values()].flat().reduce((count, { first, last }) => count + last - first + 1, 0);
}

export function union(a: GtidSet, b: GtidSet): GtidSet {
  const both = new Map(a);
  for (const [source, intervals] of b) both.set(source, mergeIntervals([...(a.get(source) ?? []), ...intervals]));
  return both;
}

/** Returns the GTIDs that are in `a` but not in `b`. */
export function difference(a: GtidSet, b: GtidSet): GtidSet {
  const left = new Map<string, Interval[]>();
  for (const [source, intervals] of a) {
    const rest = (b.get(source) ?? []).reduce<Interval[]>(cutOut, [...intervals]);
    if (rest.length > 0) left.set(source, rest);
  }
  return left;
}

export function intersection(a: GtidSet, b: GtidSet): GtidSet {
  return difference(a, difference(a, b));
}

/** Returns the GTIDs under one UUID, with any tag. */
export function filterByUuid(set: GtidSet, uuid: string): GtidSet {
  return new Map([...set].filter(([source]) => source.split(":")[0] === uuid.toLowerCase()));
}

function mergeIntervals(intervals: readonly Interval[]): Interval[] {
  const result: Interval[] = [];
  for (const { first, last } of intervals.toSorted((a, b) => a.first - b.first)) {
    const before = result.at(-1);
    if (before && first <= before.last + 1) before.last = Math.max(before.last, last);
    else result.push({ first, last });
  }
  return result;
}

function cutOut(intervals: readonly Interval[], hole: Interval): Interval[] {
  return intervals.flatMap(({ first, last }) =>
    [
      { first, last: Math.min(last, hole.first - 1) },
      { first: Math.max(first, hole.last + 1), last },
    ].filter((part) => part.first <= part.last),
  );
}

/** "intx" in hexadecimal ASCII. */
const PREFIX = "696e7478";

/**
 * Builds the UUID for the marker GTID, the first transaction of a timeline. It consists of `PREFIX`, the system
 * identifier and the timeline.
 */
export function buildMarkerUuid(systemId: string, timeline: number): string {
  const digits = PREFIX + BigInt(systemId).toString(16).padStart(16, "0") + timeline.toString(16).padStart(8, "0");
  return digits.replace(/^(.{8})(.{4})(.{4})(.{4})(.{12})$/, "$1-$2-$3-$4-$5");
}

export function isMarker(uuid: string): boolean {
  return uuid.startsWith(PREFIX);
}

/** The inverse of `buildMarkerUuid`. Returns null for any other UUID. */
export function parseMarkerTimeline(systemId: string, uuid: string): number | null {
  const timeline = Number.parseInt(uuid.slice(-8), 16);
  return uuid === buildMarkerUuid(systemId, timeline) ? timeline : null;
}

/** The current reign, as the row in `interrex.service` describes it. */
export interface MysqlReign {
  systemId: string;
  timeline: number;
  /** The UUID of its primary. */
  server: string;
  /** The GTIDs that existed when the reign began. */
  written: GtidSet;
}

/**
 * Returns the GTIDs that were added after the reign began, under a UUID other than its primary's. They are errant if
 * the primary does not have them.
 */
export function findForeignGtids(executed: GtidSet, { systemId, timeline, server, written }: MysqlReign): GtidSet {
  const foreign = [...difference(executed, written)].filter(
    ([source]) => source !== buildMarkerUuid(systemId, timeline) && source.split(":")[0] !== server,
  );
  return new Map(foreign);
}

export interface MysqlLogState {
  systemId: string;
  /** All GTIDs in the log, including received transactions. */
  held: GtidSet;
  /** The part of `held` that was written locally on this replica. */
  errant?: GtidSet;
}

/**
 * Computes the server's position. The count of its GTIDs is the LSN, and the marker GTIDs, each of which begins a
 * reign, give the timeline history. Errant GTIDs are not counted. Spec: CHOOSE-4
 */
export function computeMysqlPosition({ systemId, held, errant = NO_GTIDS }: MysqlLogState): Position {
  const valid = difference(held, errant);
  const begins = [...valid]
    .flatMap(([uuid, [at]]) => ({ timeline: parseMarkerTimeline(systemId, uuid), at: at?.first ?? 0 }))
    .flatMap(({ timeline, at }) => (timeline === null ? [] : [{ timeline, at }]))
    .toSorted((a, b) => a.at - b.at);
  // Everything written before the first marker is timeline 1.
  const timelines = [1, ...begins.map(({ timeline }) => timeline)];
  return {
    engine: "mysql",
    systemId,
    timeline: timelines.at(-1) ?? 1,
    lsn: formatLsn(BigInt(countGtids(valid))),
    history: begins.map(({ at }, index) => ({ timeline: timelines[index] ?? 1, endLsn: formatLsn(BigInt(at - 1)) })),
    ...(errant.size > 0 && { own: formatLastErrant(errant) }),
  };
}

export const queryTimeline: QueryTimeline = async (query, systemId) => {
  const [row] = await query("SELECT @@global.gtid_executed AS executed");
  return computeMysqlPosition({ systemId, held: parseGtidSet(String(row?.["executed"])) }).timeline;
};

/** Returns a short identifier for a replica's local writes, which changes with each further write. */
function formatLastErrant(errant: GtidSet): string {
  const [source = "", intervals = []] = [...errant].at(-1) ?? [];
  return `${source.slice(0, MAX_SOURCE_LENGTH)}:${intervals.at(-1)?.last ?? 0}`;
}

const MAX_SOURCE_LENGTH = 40;
