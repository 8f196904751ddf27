/**
 * The write-ahead log on one server's disk: segments of timelines, each with the promotion that wrote it. A log is
 * never changed in place.
 */
import type { EngineName, Position } from "#shared/domain/position.ts";

export const SYSTEM_ID = "7300000000000000001";
/** The branch in which every log begins. */
export const FIRST_BRANCH = 1;
/** The size of one log file. */
const FILE_BYTES = 0x1000000;

/** A segment of the log. `branch` says which promotion wrote it, which timeline numbers cannot. */
interface Segment {
  branch: number;
  timeline: number;
  from: number;
}

export interface Log {
  /** The system identifier, if `pg_upgrade` has made a new one. */
  systemId?: string;
  segments: readonly Segment[];
  /** The oldest position that is still on the disk. */
  start: number;
  end: number;
  /** Where the records end. That is before `end` if the last file was ended early. */
  recordsEnd: number;
  /** When the newest record was written. */
  writtenAtMs: number;
}

export const FIRST_LOG: Log = {
  segments: [{ branch: FIRST_BRANCH, timeline: 1, from: 0 }],
  start: 0x3000000,
  end: 0x3000060,
  recordsEnd: 0x3000060,
  writtenAtMs: 0,
};

/** The log with another `bytes` of records, written at `writtenAtMs`. */
export function extended(log: Log, bytes: number, writtenAtMs: number): Log {
  const end = log.end + bytes;
  return { ...log, end, recordsEnd: end, writtenAtMs };
}

/** The log up to `end`, and nothing after that: also no promotion that came later. */
export function cutAt(log: Log, end: number): Log {
  const segments = log.segments.filter(({ from }) => from < end);
  return { ...log, segments, end, recordsEnd: Math.min(end, log.recordsEnd) };
}

/** The log after its current file was ended early, as by `pg_switch_wal()`. The rest of the file holds no records. */
export function withFileEnded(log: Log): Log {
  if (log.end % FILE_BYTES === 0) return log;
  return { ...log, end: (Math.floor(log.end / FILE_BYTES) + 1) * FILE_BYTES };
}

/** The log without the files that end before `position`. */
export function withoutFilesBefore(log: Log, position: number): Log {
  const start = Math.floor(Math.min(position, log.end) / FILE_BYTES) * FILE_BYTES;
  return start > log.start ? { ...log, start } : log;
}

/** The log of a server that continues from here as branch `branch`. */
export function branchedOff(log: Log, branch: number, timeline: number): Log {
  return { ...log, segments: [...log.segments, { branch, timeline, from: log.end }] };
}

/** The log whose newest segment counts as a part of `timeline`, which continues it. */
export function countedWith(log: Log, timeline: number): Log {
  const last = log.segments.at(-1) as Segment;
  return { ...log, segments: [...log.segments.slice(0, -1), { ...last, timeline }] };
}

/** The same data in a cluster that `pg_upgrade` has made: of another system, on its first timeline, and without the old log. */
export function upgraded(log: Log, systemId: string): Log {
  return { ...log, systemId, start: log.end, segments: log.segments.map((segment) => ({ ...segment, timeline: 1 })) };
}

export function timelineOf({ segments }: Log): number {
  return (segments.at(-1) as Segment).timeline;
}

export function highestTimeline({ segments }: Log): number {
  return Math.max(...segments.map(({ timeline }) => timeline));
}

/** The branch that wrote the log directly before `lsn`. */
export function branchAt({ segments }: Log, lsn: number): number {
  return segments.findLast((segment) => segment.from < lsn)?.branch ?? FIRST_BRANCH;
}

/** Whether `log` and `other` are identical up to the end of `log`. */
export function isPrefixOf(log: Log, other: Log): boolean {
  if (log.end > other.end || log.systemId !== other.systemId) return false;
  return log.segments.every((segment, index) => {
    const end = log.segments[index + 1]?.from ?? log.end;
    return end <= segment.from || branchAt(other, end) === segment.branch;
  });
}

/** Whether a real server would continue `log` by streaming from `upstream`. It compares only numbers. */
export function mayContinueFrom(log: Log, upstream: Log): boolean {
  if (log.systemId !== upstream.systemId) return false;
  const timeline = timelineOf(log);
  const index = upstream.segments.findLastIndex((segment) => segment.timeline === timeline);
  return index !== -1 && log.end <= (upstream.segments[index + 1]?.from ?? upstream.end);
}

export function positionOf(log: Log, engine: EngineName): Position {
  const { segments, end } = log;
  return {
    engine,
    systemId: log.systemId ?? SYSTEM_ID,
    timeline: timelineOf(log),
    lsn: lsnText(end),
    history: segments.slice(0, -1).flatMap(({ timeline }, index) => {
      const next = segments[index + 1] as Segment;
      // What a copied server writes by itself is another branch, but has the same timeline number.
      return next.timeline === timeline ? [] : [{ timeline, endLsn: lsnText(next.from) }];
    }),
  };
}

export function lsnText(bytes: number): string {
  const high = Math.floor(bytes / 2 ** 32);
  return `${high.toString(16).toUpperCase()}/${(bytes % 2 ** 32).toString(16).toUpperCase()}`;
}
