/**
 * Pure functions on a lineage (a timeline with its ancestors) and on the ranges of its segments that an archive holds.
 */
import type { LogPoint } from "#shared/domain/messages.ts";
import { lsnBytes, type Lsn, type TimelineEnd } from "#shared/domain/position.ts";
import { segmentFile } from "../wal/pages.ts";
import { parseSegment } from "../wal/segments.ts";

/** A timeline with its ancestors: the WAL that a recovery to it replays. */
export interface Line {
  timeline: number;
  history: readonly TimelineEnd[];
  segmentBytes: number;
}

/** A range of consecutive segment numbers. Both ends are inclusive. */
export interface Run {
  first: number;
  last: number;
}

export function numberAt(lsn: Lsn, { segmentBytes }: Pick<Line, "segmentBytes">): number {
  return Number(lsnBytes(lsn) / BigInt(segmentBytes));
}

/** Returns NaN if the file is not a WAL segment. */
export function numberOf(file: string, { segmentBytes }: Pick<Line, "segmentBytes">): number {
  return Number(parseSegment(file, segmentBytes)?.number);
}

/**
 * Returns the range of segments that recovery reads from each timeline. The segment that contains a fork belongs to the
 * newer timeline, because the same segment on the older timeline may continue with WAL that did not survive.
 */
export function stretchesOf(line: Line): (Run & { timeline: number })[] {
  const forks = line.history.map(({ endLsn }) => numberAt(endLsn, line));
  return [...line.history, line]
    .map(({ timeline }, index) => ({ timeline, first: forks[index - 1] ?? 0, last: (forks[index] ?? Infinity) - 1 }))
    .filter(({ first, last }) => first <= last);
}

export function fileOn(line: Line, number: number): string {
  const { timeline } = stretchesOf(line).find(({ last }) => number <= last) ?? line;
  return segmentFile(timeline, number, line.segmentBytes);
}

/** Whether a recovery along the lineage reads this file. */
export function isOn(line: Line, file: string): boolean {
  const number = numberOf(file, line);
  return !Number.isNaN(number) && fileOn(line, number) === file;
}

/** Whether all WAL before `point` is part of the lineage. */
export function passes({ timeline, history }: Omit<Line, "segmentBytes">, point: LogPoint): boolean {
  const left = history.find((entry) => entry.timeline === point.timeline);
  return left ? lsnBytes(point.lsn) <= lsnBytes(left.endLsn) : point.timeline === timeline;
}

/** Sorts the ranges, and merges those that overlap or touch. */
export function joined(runs: readonly Run[]): Run[] {
  const result: Run[] = [];
  for (const { first, last } of runs.toSorted((a, b) => a.first - b.first)) {
    const before = result.at(-1);
    if (before && first <= before.last + 1) before.last = Math.max(before.last, last);
    else result.push({ first, last });
  }
  return result;
}

/** The parts of `runs` that are within `range`. */
export function clipped(runs: readonly Run[], range: Run): Run[] {
  return runs
    .map(({ first, last }) => ({ first: Math.max(first, range.first), last: Math.min(last, range.last) }))
    .filter(({ first, last }) => first <= last);
}

/** Returns the parts of `range` that `runs` do not cover. `runs` must be sorted and merged. */
export function holesIn(runs: readonly Run[], range: Run): Run[] {
  const lasts = [-1, ...runs.map(({ last }) => last)];
  const between = lasts.map((last, index) => ({ first: last + 1, last: (runs[index]?.first ?? Infinity) - 1 }));
  return clipped(between, range);
}

export function runWith(runs: readonly Run[], { first, last }: Run): Run | undefined {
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
export function neededBy({ wal, lsn }: BackupWal, line: Line): Run | null {
  const timeline = wal && parseSegment(wal.stop, line.segmentBytes)?.timeline;
  if (!wal || !timeline || !(lsn ? passes(line, { timeline, lsn: lsn.stop }) : isOn(line, wal.stop))) return null;
  return { first: numberOf(wal.start, line), last: numberOf(wal.stop, line) };
}
