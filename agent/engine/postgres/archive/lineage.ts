/**
 * Pure functions on a lineage (a timeline with its ancestors) and on the ranges of its segments that an archive holds.
 */
import type { LogPoint } from "#shared/domain/messages.ts";
import { parseLsn, type Lsn, type TimelineEnd } from "#shared/domain/position.ts";
import { segmentFile } from "../wal/pages.ts";
import { parseSegment } from "../wal/segments.ts";

/** A timeline with its ancestors: the WAL that a recovery to it replays. */
export interface Lineage {
  timeline: number;
  history: readonly TimelineEnd[];
  segmentBytes: number;
}

/** A range of consecutive segment numbers. Both ends are inclusive. */
export interface SegmentRange {
  first: number;
  last: number;
}

export function segmentNumberAt(lsn: Lsn, { segmentBytes }: Pick<Lineage, "segmentBytes">): number {
  return Number(parseLsn(lsn) / BigInt(segmentBytes));
}

/** Returns NaN if the file is not a WAL segment. */
export function parseSegmentNumber(file: string, { segmentBytes }: Pick<Lineage, "segmentBytes">): number {
  return Number(parseSegment(file, segmentBytes)?.number);
}

/**
 * Returns the range of segments that recovery reads from each timeline. The segment that contains a fork belongs to the
 * newer timeline, because the same segment on the older timeline may continue with WAL that did not survive.
 */
export function listTimelineRanges(lineage: Lineage): (SegmentRange & { timeline: number })[] {
  const forks = lineage.history.map(({ endLsn }) => segmentNumberAt(endLsn, lineage));
  return [...lineage.history, lineage]
    .map(({ timeline }, index) => ({ timeline, first: forks[index - 1] ?? 0, last: (forks[index] ?? Infinity) - 1 }))
    .filter(({ first, last }) => first <= last);
}

export function segmentFileOnLineage(lineage: Lineage, number: number): string {
  const { timeline } = listTimelineRanges(lineage).find(({ last }) => number <= last) ?? lineage;
  return segmentFile(timeline, number, lineage.segmentBytes);
}

/** Whether a recovery along the lineage reads this file. */
export function isOnLineage(lineage: Lineage, file: string): boolean {
  const number = parseSegmentNumber(file, lineage);
  return !Number.isNaN(number) && segmentFileOnLineage(lineage, number) === file;
}

/** Whether all WAL before `point` is part of the lineage. */
export function passesThrough({ timeline, history }: Omit<Lineage, "segmentBytes">, point: LogPoint): boolean {
  const ancestor = history.find((entry) => entry.timeline === point.timeline);
  return ancestor ? parseLsn(point.lsn) <= parseLsn(ancestor.endLsn) : point.timeline === timeline;
}

/** Sorts the ranges, and merges those that overlap or touch. */
export function mergeRanges(runs: readonly SegmentRange[]): SegmentRange[] {
  const result: SegmentRange[] = [];
  for (const { first, last } of runs.toSorted((a, b) => a.first - b.first)) {
    const previous = result.at(-1);
    if (previous && first <= previous.last + 1) previous.last = Math.max(previous.last, last);
    else result.push({ first, last });
  }
  return result;
}

/** The parts of `runs` that are within `range`. */
export function clipRanges(runs: readonly SegmentRange[], range: SegmentRange): SegmentRange[] {
  return runs
    .map(({ first, last }) => ({ first: Math.max(first, range.first), last: Math.min(last, range.last) }))
    .filter(({ first, last }) => first <= last);
}

/** Returns the parts of `range` that `runs` do not cover. `runs` must be sorted and merged. */
export function findGaps(runs: readonly SegmentRange[], range: SegmentRange): SegmentRange[] {
  const lasts = [-1, ...runs.map(({ last }) => last)];
  const between = lasts.map((last, index) => ({ first: last + 1, last: (runs[index]?.first ?? Infinity) - 1 }));
  return clipRanges(between, range);
}

export function findContainingRange(
  runs: readonly SegmentRange[],
  { first, last }: SegmentRange,
): SegmentRange | undefined {
  return runs.find((run) => run.first <= first && last <= run.last);
}

/** The range of WAL that a backup needs to become consistent, as the backup reports it. */
export interface BackupWal {
  wal: { start: string; stop: string } | null;
  lsn: { stop: string } | null;
}

/**
 * Returns the segments that a backup needs, or null if the backup was taken on a branch that is not part of the
 * lineage.
 */
export function getBackupSegmentRange({ wal, lsn }: BackupWal, lineage: Lineage): SegmentRange | null {
  const timeline = wal && parseSegment(wal.stop, lineage.segmentBytes)?.timeline;
  if (
    !wal ||
    !timeline ||
    !(lsn ? passesThrough(lineage, { timeline, lsn: lsn.stop }) : isOnLineage(lineage, wal.stop))
  )
    return null;
  return { first: parseSegmentNumber(wal.start, lineage), last: parseSegmentNumber(wal.stop, lineage) };
}
