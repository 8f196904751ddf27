/** One line of timelines, and which of its segments an archive holds. No IO. */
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

/** Consecutive segments by their numbers, both included. */
export interface Run {
  first: number;
  last: number;
}

export function numberAt(lsn: Lsn, { segmentBytes }: Pick<Line, "segmentBytes">): number {
  return Number(lsnBytes(lsn) / BigInt(segmentBytes));
}

/** NaN for a file that is no segment. */
export function numberOf(file: string, { segmentBytes }: Pick<Line, "segmentBytes">): number {
  return Number(parseSegment(file, segmentBytes)?.number);
}

/**
 * Which segments are read from which timeline. The segment that holds a fork belongs to the newer one: its namesake on
 * the older timeline may continue with WAL that did not survive.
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

/** Whether a recovery along the line reads this file. */
export function isOn(line: Line, file: string): boolean {
  const number = numberOf(file, line);
  return !Number.isNaN(number) && fileOn(line, number) === file;
}

/** Whether the WAL before `point` is that of the line. */
export function passes({ timeline, history }: Omit<Line, "segmentBytes">, point: LogPoint): boolean {
  const left = history.find((entry) => entry.timeline === point.timeline);
  return left ? lsnBytes(point.lsn) <= lsnBytes(left.endLsn) : point.timeline === timeline;
}

/** In order, without overlaps, and as long as they can be. */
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

/** The parts of `range` that are in none of the joined `runs`. */
export function holesIn(runs: readonly Run[], range: Run): Run[] {
  const lasts = [-1, ...runs.map(({ last }) => last)];
  const between = lasts.map((last, index) => ({ first: last + 1, last: (runs[index]?.first ?? Infinity) - 1 }));
  return clipped(between, range);
}

export function runWith(runs: readonly Run[], { first, last }: Run): Run | undefined {
  return runs.find((run) => run.first <= first && last <= run.last);
}

/** What a backup says of the WAL that makes it consistent. */
export interface BackupWal {
  wal: { start: string; stop: string } | null;
  lsn: { stop: string } | null;
}

/** The segments that a backup needs; null if it was made on a branch that the line does not continue. */
export function neededBy({ wal, lsn }: BackupWal, line: Line): Run | null {
  const timeline = wal && parseSegment(wal.stop, line.segmentBytes)?.timeline;
  if (!wal || !timeline || !(lsn ? passes(line, { timeline, lsn: lsn.stop }) : isOn(line, wal.stop))) return null;
  return { first: numberOf(wal.start, line), last: numberOf(wal.stop, line) };
}
