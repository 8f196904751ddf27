/**
 * Works out, from the archive alone, which transactions have survived all failovers. Only a primary that was opened
 * begins a timeline in the archive, so the highest timeline is the current one. Its files record where the earlier
 * timelines ended. Transactions of an earlier timeline beyond that end were lost in a failover. Spec: BINLOG-2
 */
import type { Point } from "./format.ts";
import { type Segment, UNKNOWN_DIGEST } from "./names.ts";

/**
 * The current timeline and its ancestors, oldest first, each with the position at which it ended. The last one ends at
 * Infinity.
 */
export type Line = readonly Point[];

/** The timeline and the timeline history that an archived file's header records. */
export interface Past {
  timeline: number;
  history: Point[];
}

/** The part of an archived file that no failover has lost. */
export interface Piece {
  segment: Segment;
  last: number;
  /** Every commit before this time is in this piece, or in an earlier one. */
  completeToWallMs: number;
}

/** A contiguous part of the history, with no transaction missing. */
export interface Stretch {
  after: number;
  afterDigest: string;
  last: number;
  lastDigest: string;
  completeToWallMs: number;
  pieces: Piece[];
}

/** The position of a backup in the history. */
export interface Base {
  timeline: number | null;
  position: number;
  digest: string;
}

/** The positions greater than `after`, up to and including `last`, are missing. */
export interface Hole {
  after: number;
  digest: string;
  last: number;
}

/**
 * Traces the current timeline back through its ancestors. `readHistory` returns null for a file that cannot be read.
 */
export async function lineOf(
  segments: readonly Segment[],
  pastOf: (segment: Segment) => Promise<Past | null>,
): Promise<Line> {
  const sorted = segments.toSorted((a, b) => a.timeline - b.timeline || a.after - b.after);
  const line: Point[] = [];
  let earlier: Point[] = [];
  let end: Point | undefined = sorted.slice(-1).map(({ timeline }) => ({ timeline, position: Infinity }))[0];
  while (end) {
    const { timeline, position }: Point = end;
    line.unshift(end);
    const own = sorted.filter((segment) => segment.timeline === timeline);
    const told = await endsBefore(own, pastOf);
    const previous = sorted.findLast((segment) => segment.timeline < timeline);
    if (told) earlier = told;
    else if (earlier.length === 0 && previous && own[0])
      earlier = [{ timeline: previous.timeline, position: own[0].after }];
    earlier = earlier.filter((each) => each.timeline < timeline);
    const before = earlier.pop();
    end = before && { timeline: before.timeline, position: Math.min(before.position, position) };
  }
  return line;
}

/**
 * Returns where the timelines before these files ended. It uses the timeline's first readable file, because MariaDB's
 * later GTID states can be ambiguous about where timeline 1 ended.
 */
async function endsBefore(own: readonly Segment[], pastOf: (one: Segment) => Promise<Past | null>) {
  for (const segment of own) {
    const past = await pastOf(segment);
    if (past === null) continue;
    const left = past.timeline < segment.timeline ? [{ timeline: past.timeline, position: segment.after }] : [];
    return [...past.history, ...left];
  }
  return null;
}

export function fits(digest: string, other: string): boolean {
  return digest === other || digest === UNKNOWN_DIGEST || other === UNKNOWN_DIGEST;
}

export class History {
  readonly line: Line;
  /** Oldest first. */
  readonly stretches: Stretch[] = [];
  /** The furthest position that is known to have survived, counting damaged files too. */
  readonly reach: number;

  constructor(segments: readonly Segment[], line: Line) {
    this.line = line;
    const ends = new Map(line.map(({ timeline, position }) => [timeline, position]));
    let reach = line.at(-2)?.position ?? 0;
    for (const segment of segments.toSorted(inOrder)) {
      const end = ends.get(segment.timeline) ?? -1;
      if (segment.last > end && segment.after >= end) continue;
      reach = Math.max(reach, Math.min(segment.last, end));
      if (!segment.isDamaged) this.#add(segment, end);
    }
    this.reach = reach;
  }

  /** The timeline on which a position lies. */
  timelineAt(position: number): number {
    return this.line.find((end) => position <= end.position)?.timeline ?? 0;
  }

  /**
   * Whether a backup contains no transaction that a failover has lost. It is false for a backup of a timeline that is
   * not archived yet.
   */
  isOnLine({ timeline, position }: Base): boolean {
    return timeline === null || this.line.some((end) => end.timeline === timeline && position <= end.position);
  }

  /** Finds the contiguous run that continues a backup. */
  stretchOf(base: Base): Stretch | undefined {
    if (!this.isOnLine(base)) return undefined;
    return this.stretches.find(({ after, afterDigest, last }) =>
      base.position === after ? fits(base.digest, afterDigest) : after < base.position && base.position <= last,
    );
  }

  /** Explains why a recovery from this backup cannot reach the end of the archive. Returns null if it can. */
  gapAfter(base: Base): string | null {
    if (this.endsBefore(base))
      return `the archive ends before the backup, which was made at transaction ${base.position}`;
    if (!this.isOnLine(base)) return "the backup holds transactions that a later failover has lost";
    const stretch = this.stretchOf(base);
    const from = stretch?.last ?? base.position;
    const next = this.stretches.find((each) => each !== stretch && each.after >= from);
    if (stretch && !next && from >= this.reach) return null;
    const to = next?.after ?? this.reach;
    if (to === from) return `the archived log does not continue the GTIDs at transaction ${from}`;
    return `the archive lacks ${to === from + 1 ? `transaction ${to}` : `transactions ${from + 1} to ${to}`}`;
  }

  /** Lists the ranges that are missing between two runs, or between a backup and the next run, newest first. */
  holes(bases: readonly Base[]): Hole[] {
    const starts = [
      ...this.stretches.map(({ last, lastDigest }) => ({ after: last, digest: lastDigest })),
      ...bases.filter((base) => this.isOnLine(base)).map(({ position, digest }) => ({ after: position, digest })),
    ];
    return starts
      .filter((start) => !this.stretches.some(({ after, last }) => after <= start.after && start.after < last))
      .flatMap((start) => {
        const next = this.stretches.find(({ after }) => after > start.after);
        return next ? [{ ...start, last: next.after }] : [];
      })
      .toSorted((a, b) => b.after - a.after);
  }

  /** Whether the archive ends before the backup's position. */
  endsBefore(base: Base): boolean {
    if (this.line.length === 0 || (base.timeline ?? 0) > (this.line.at(-1)?.timeline ?? 0)) return true;
    return this.isOnLine(base) && base.position > this.reach;
  }

  #add(segment: Segment, end: number): void {
    const { after, afterDigest } = segment;
    const isCut = segment.last > end;
    const [last, lastDigest] = isCut ? [end, UNKNOWN_DIGEST] : [segment.last, segment.lastDigest];
    // Only the current timeline's confirmation time counts. An old primary may have confirmed its log before it learned
    // that it had been replaced.
    const currentWallMs = end === Infinity ? segment.currentWallMs : 0;
    let stretch =
      this.stretches.findLast((each) => each.last === after && fits(each.lastDigest, afterDigest)) ??
      this.stretches.findLast((each) => each.last > after);
    if (!stretch) {
      stretch = { after, afterDigest, last: after, lastDigest: afterDigest, completeToWallMs: 0, pieces: [] };
      this.stretches.push(stretch);
    }
    if (!isCut) stretch.completeToWallMs = Math.max(stretch.completeToWallMs, segment.newestWallMs, currentWallMs);
    // On MariaDB, a transaction in a second GTID domain changes the digest but not the position.
    if (last > stretch.last || (after === stretch.last && lastDigest !== afterDigest)) {
      stretch.pieces.push({ segment, last, completeToWallMs: stretch.completeToWallMs });
      Object.assign(stretch, { last, lastDigest });
    }
  }
}

/**
 * Sorts files by their start. Among files with the same start, those that do not advance the position come first, and
 * then the longest.
 */
function inOrder(a: Segment, b: Segment): number {
  const isLong = ({ after, last }: Segment) => Number(last > after);
  return a.after - b.after || isLong(a) - isLong(b) || b.last - a.last || a.newestWallMs - b.newestWallMs;
}
