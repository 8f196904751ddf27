/**
 * The names of archived files. A name says what the file holds, so one listing of the directory gives the whole history, and
 * a file that has grown is published by a rename.
 */

/** Consecutive transactions of one timeline. */
export interface Segment {
  /** Stays the same while the file grows. */
  id: string;
  timeline: number;
  /** It holds the positions behind `after`, up to `last`. */
  after: number;
  last: number;
  /** Of the GTIDs at these two positions. */
  afterDigest: string;
  lastDigest: string;
  /** The time of its newest transaction; 0 if it has none. */
  newestWallMs: number;
  /** When the primary last saw its log end at `last`; 0 if it never did. */
  currentWallMs: number;
  /** The size and the CRC-32 of the file as it is stored. Whatever lies behind `bytes` is not part of it. */
  bytes: number;
  crc: number;
  isCompressed: boolean;
  isDamaged: boolean;
}

/** A session can give its transactions any time. One that is this far ahead of the clock is not believed. */
export const AHEAD_MS = 5_000;

/** Fits any other digest. */
export const UNKNOWN_DIGEST = "00000000";

const TIME = String.raw`(\d{8}T\d{9}Z)`;
const HEX = "([0-9a-f]{8})";
const NAME = new RegExp(
  String.raw`^(\d+)-(\d+)-(\d+)-${TIME}-${TIME}-${HEX}${HEX}-(\d+)-${HEX}-${HEX}\.binlog(\.zst)?(\.damaged)?$`,
);

export function nameOf(segment: Segment): string {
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

/** Null for any other name. */
export function segmentOf(name: string): Segment | null {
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
    newestWallMs: wallMsOf(newest),
    currentWallMs: wallMsOf(current),
    bytes: Number(bytes),
    crc: Number.parseInt(crc, 16),
    isCompressed: zst !== undefined,
    isDamaged: damaged !== undefined,
  };
  return Number.isNaN(segment.newestWallMs + segment.currentWallMs) || nameOf(segment) !== name ? null : segment;
}

function wallMsOf(text: string): number {
  return Date.parse(text.replace(/^(.{4})(..)(..)T(..)(..)(..)/, "$1-$2-$3T$4:$5:$6."));
}
