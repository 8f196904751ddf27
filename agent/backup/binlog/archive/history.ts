/**
 * Works out, from the archive alone, which transactions have survived all failovers. The highest timeline in the
 * archive is the current one, because only a primary that was opened for writes starts a timeline there. That
 * timeline's files record where each earlier timeline ended. Transactions of an earlier timeline beyond that end were
 * lost in a failover. Spec: BINLOG-2
 */
import type { HistoryPoint } from "./format.ts";
import { type Segment, UNKNOWN_DIGEST } from "./names.ts";

/**
 * The current timeline and its ancestors, oldest first, each with the position at which it ended. The last one ends at
 * Infinity.
 */
export type Lineage = readonly HistoryPoint[];

/** The timeline and the timeline history that an archived file's header records. */
export interface SegmentHistory {
  timeline: number;
  history: HistoryPoint[];
}

/** The part of an archived file that no failover has lost. */
export interface SurvivingPiece {
  segment: Segment;
  last: number;
  /** Every commit before this time is in this piece, or in an earlier one. */
  completeToWallMs: number;
}

/** A contiguous part of the history, with no transaction missing. */
export interface ContiguousRun {
  after: number;
  afterDigest: string;
  last: number;
  lastDigest: string;
  completeToWallMs: number;
  pieces: SurvivingPiece[];
}

/** The position of a backup in the history. */
export interface BackupPosition {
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
export async function traceLineage(
  segments: readonly Segment[],
  readHistory: (segment: Segment) => Promise<SegmentHistory | null>,
): Promise<Lineage> {
  const sorted = segments.toSorted((a, b) => a.timeline - b.timeline || a.after - b.after);
  const lineage: HistoryPoint[] = [];
  let earlier: HistoryPoint[] = [];
  let end: HistoryPoint | undefined = sorted.slice(-1).map(({ timeline }) => ({ timeline, position: Infinity }))[0];
  while (end) {
    const { timeline, position }: HistoryPoint = end;
    lineage.unshift(end);
    const timelineSegments = sorted.filter((segment) => segment.timeline === timeline);
    const recordedEnds = await readEarlierEnds(timelineSegments, readHistory);
    const previous = sorted.findLast((segment) => segment.timeline < timeline);
    if (recordedEnds) earlier = recordedEnds;
    else if (earlier.length === 0 && previous && timelineSegments[0])
      earlier = [{ timeline: previous.timeline, position: timelineSegments[0].after }];
    earlier = earlier.filter((each) => each.timeline < timeline);
    const before = earlier.pop();
    end = before && { timeline: before.timeline, position: Math.min(before.position, position) };
  }
  return lineage;
}

/**
 * Returns where the earlier timelines ended, given the files of one timeline. It reads the header of the first readable
 * file. On MariaDB, the headers of later files can be ambiguous about where timeline 1 ended.
 */
async function readEarlierEnds(
  timelineSegments: readonly Segment[],
  readHistory: (one: Segment) => Promise<SegmentHistory | null>,
) {
  for (const segment of timelineSegments) {
    const header = await readHistory(segment);
    if (header === null) continue;
    const left = header.timeline < segment.timeline ? [{ timeline: header.timeline, position: segment.after }] : [];
    return [...header.history, ...left];
  }
  return null;
}

export function digestsMatch(digest: string, other: string): boolean {
  return digest === other || digest === UNKNOWN_DIGEST || other === UNKNOWN_DIGEST;
}

export class History {
  readonly lineage: Lineage;
  /** Oldest first. */
  readonly runs: ContiguousRun[] = [];
  /** The furthest position that is known to have survived, counting damaged files too. */
  readonly furthestPosition: number;

  constructor(segments: readonly Segment[], lineage: Lineage) {
    this.lineage = lineage;
    const ends = new Map(lineage.map(({ timeline, position }) => [timeline, position]));
    let furthestPosition = lineage.at(-2)?.position ?? 0;
    for (const segment of segments.toSorted(compareSegments)) {
      const end = ends.get(segment.timeline) ?? -1;
      if (segment.last > end && segment.after >= end) continue;
      furthestPosition = Math.max(furthestPosition, Math.min(segment.last, end));
      if (!segment.isDamaged) this.#add(segment, end);
    }
    this.furthestPosition = furthestPosition;
  }

  /** The timeline on which a position lies. */
  timelineAt(position: number): number {
    return this.lineage.find((end) => position <= end.position)?.timeline ?? 0;
  }

  /**
   * Whether a backup contains no transaction that a failover has lost. It is false for a backup of a timeline that is
   * not archived yet.
   */
  isInLineage({ timeline, position }: BackupPosition): boolean {
    return timeline === null || this.lineage.some((end) => end.timeline === timeline && position <= end.position);
  }

  /** Finds the gapless range of archived transactions from which a replay can continue this backup. */
  findRunAfter(base: BackupPosition): ContiguousRun | undefined {
    if (!this.isInLineage(base)) return undefined;
    return this.runs.find(({ after, afterDigest, last }) =>
      base.position === after ? digestsMatch(base.digest, afterDigest) : after < base.position && base.position <= last,
    );
  }

  /** Explains why a recovery from this backup cannot reach the end of the archive. Returns null if it can. */
  gapAfter(base: BackupPosition): string | null {
    if (this.endsBefore(base))
      return `the archive ends before the backup, which was made at transaction ${base.position}`;
    if (!this.isInLineage(base)) return "the backup holds transactions that a later failover has lost";
    const run = this.findRunAfter(base);
    const from = run?.last ?? base.position;
    const next = this.runs.find((each) => each !== run && each.after >= from);
    if (run && !next && from >= this.furthestPosition) return null;
    const to = next?.after ?? this.furthestPosition;
    if (to === from) return `the archived log does not continue the GTIDs at transaction ${from}`;
    return `the archive lacks ${to === from + 1 ? `transaction ${to}` : `transactions ${from + 1} to ${to}`}`;
  }

  /** Lists the ranges that are missing between two runs, or between a backup and the next run, newest first. */
  holes(bases: readonly BackupPosition[]): Hole[] {
    const starts = [
      ...this.runs.map(({ last, lastDigest }) => ({ after: last, digest: lastDigest })),
      ...bases.filter((base) => this.isInLineage(base)).map(({ position, digest }) => ({ after: position, digest })),
    ];
    return starts
      .filter((start) => !this.runs.some(({ after, last }) => after <= start.after && start.after < last))
      .flatMap((start) => {
        const next = this.runs.find(({ after }) => after > start.after);
        return next ? [{ ...start, last: next.after }] : [];
      })
      .toSorted((a, b) => b.after - a.after);
  }

  /** Whether the archive ends before the backup's position. */
  endsBefore(base: BackupPosition): boolean {
    if (this.lineage.length === 0 || (base.timeline ?? 0) > (this.lineage.at(-1)?.timeline ?? 0)) return true;
    return this.isInLineage(base) && base.position > this.furthestPosition;
  }

  #add(segment: Segment, end: number): void {
    const { after, afterDigest } = segment;
    const isCut = segment.last > end;
    const [last, lastDigest] = isCut ? [end, UNKNOWN_DIGEST] : [segment.last, segment.lastDigest];
    // `currentWallMs` is when the primary last confirmed that the file had all of its log. That counts only on the
    // current timeline, because an old primary may have confirmed it before it learned that it had been replaced.
    const currentWallMs = end === Infinity ? segment.currentWallMs : 0;
    let run =
      this.runs.findLast((each) => each.last === after && digestsMatch(each.lastDigest, afterDigest)) ??
      this.runs.findLast((each) => each.last > after);
    if (!run) {
      run = { after, afterDigest, last: after, lastDigest: afterDigest, completeToWallMs: 0, pieces: [] };
      this.runs.push(run);
    }
    if (!isCut) run.completeToWallMs = Math.max(run.completeToWallMs, segment.newestWallMs, currentWallMs);
    // The file is added if it advances the position or changes the digest. On MariaDB, a transaction in a second GTID
    // domain changes only the digest.
    if (last > run.last || (after === run.last && lastDigest !== afterDigest)) {
      run.pieces.push({ segment, last, completeToWallMs: run.completeToWallMs });
      Object.assign(run, { last, lastDigest });
    }
  }
}

/**
 * Sorts files by their start position. Among files with the same start, those that do not advance the position come
 * first. The others follow, longest first.
 */
function compareSegments(a: Segment, b: Segment): number {
  const advances = ({ after, last }: Segment) => Number(last > after);
  return a.after - b.after || advances(a) - advances(b) || b.last - a.last || a.newestWallMs - b.newestWallMs;
}
