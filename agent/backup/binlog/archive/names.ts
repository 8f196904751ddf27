/**
 * Formats and parses the names of archived files. A name describes the file's content, so one directory listing gives
 * the whole history. Appended data becomes visible to readers only when the file is renamed to include it.
 * Spec: BINLOG-1
 */

/** An archived file, which holds consecutive transactions of one timeline. */
export interface Segment {
  /** Stays the same while the file grows. */
  id: string;
  timeline: number;
  /** The file holds the positions greater than `after`, up to and including `last`. */
  after: number;
  last: number;
  /** The digests of the GTIDs at `after` and at `last`. */
  afterDigest: string;
  lastDigest: string;
  /** The time of its newest transaction; 0 if it has none. */
  newestWallMs: number;
  /** The latest time at which the primary had no transaction after `last`; 0 if that was never seen. */
  currentWallMs: number;
  /**
   * The size and the CRC-32 of the stored file. Data beyond `bytes` belongs to an unfinished append, and is ignored.
   */
  bytes: number;
  crc: number;
  isCompressed: boolean;
  isDamaged: boolean;
}

/**
 * A session can set any timestamp for its transactions. A timestamp that is further than this in the future is ignored.
 */
export const MAX_AHEAD_MS = 5_000;

/** This digest matches any other. */
export const UNKNOWN_DIGEST = "00000000";

const TIME = String.raw`(\d{8}T\d{9}Z)`;
const HEX = "([0-9a-f]{8})";
const NAME = new RegExp(
  String.raw`^(\d+)-(\d+)-(\d+)-${TIME}-${TIME}-${HEX}${HEX}-(\d+)-${HEX}-${HEX}\.binlog(\.zst)?(\.damaged)?$`,
);

export function formatSegmentName(segment: Segment): string {
  const fields = [
    String(segment.timeline).padStart(6, "0"),
    ...[segment.after, segment.last].map((position) => String(position).padStart(13, "0")),
    ...[segment.newestWallMs, segment.currentWallMs].map((ms) => new Date(ms).toISOString().replaceAll(/[-:.]/g, "")),
    segment.afterDigest + segment.lastDigest,
    segment.bytes,
    segment.crc.toString(16).padStart(8, "0"),
    segment.id,
  ];
  return `${fields.join("-")}.binlog${segment.isCompressed ? ".zst" : ""}${segment.isDamaged ? ".damaged" : ""}`;
}

/** Returns null if the name is not that of an archived file. */
export function parseSegmentName(name: string): Segment | null {
  const match = NAME.exec(name);
  if (!match) return null;
  const [, timeline, after, last, newest = "", current = "", afterDigest = "", lastDigest = "", ...rest] = match;
  const [bytes, crc = "", id = "", zst, damaged] = rest;
  const segment = {
    id,
    timeline: Number(timeline),
    after: Number(after),
    last: Number(last),
    afterDigest,
    lastDigest,
    newestWallMs: parseTimestamp(newest),
    currentWallMs: parseTimestamp(current),
    bytes: Number(bytes),
    crc: Number.parseInt(crc, 16),
    isCompressed: zst !== undefined,
    isDamaged: damaged !== undefined,
  };
  return Number.isNaN(segment.newestWallMs + segment.currentWallMs) || formatSegmentName(segment) !== name
    ? null
    : segment;
}

function parseTimestamp(text: string): number {
  return Date.parse(text.replace(/^(.{4})(..)(..)T(..)(..)(..)/, "$1-$2-$3T$4:$5:$6."));
}
