/**
 * Decides which timeline in a WAL archive is the dataservice's. A new timeline may come from a failover or from a test
 * restore, and in both cases more WAL of the parent timeline may be archived afterwards. The commit times tell the two
 * apart. After a failover, the old primary only archives what it had already written. After a test restore, the
 * dataservice keeps committing on the parent timeline.
 */
import { formatUtcIso } from "#shared/domain/utc.ts";
import { isOnLineage, type Lineage, parseSegmentNumber } from "../../engine/postgres/archive/lineage.ts";

/**
 * For this long after a failover, an old primary that clients no longer reach may still commit something, such as an
 * ANALYZE.
 */
const FENCING_MS = 60_000;
/** How many segments before a timeline's end are searched for a commit. */
const MAX_SEARCHED = 16;

export interface TimelineBranch extends Lineage {
  /** When the timeline's history file was archived, in whole seconds. */
  beganWallMs: number;
  /**
   * The timeline's last segment. `committedWallMs` is the time of the timeline's last commit that no later timeline
   * has, or 0 if there is none. `recordLastCommits` sets it, and only if the timeline seems to have been written to
   * after a child branched off.
   */
  tip: { file: string; archivedWallMs: number; committedWallMs?: number } | undefined;
}

const lastWriteWallMs = ({ tip, beganWallMs }: TimelineBranch): number =>
  tip ? Math.min(tip.archivedWallMs, tip.committedWallMs ?? Infinity) : beganWallMs;

const listChildren = ({ timeline }: TimelineBranch, branches: readonly TimelineBranch[]): TimelineBranch[] =>
  branches.filter(({ history }) => history.at(-1)?.timeline === timeline);

/** Whether `parent` was written to beyond the fork after `child` had branched off. */
function outlives(parent: TimelineBranch, child: TimelineBranch): boolean {
  return (
    parent.tip !== undefined && !isOnLineage(child, parent.tip.file) && lastWriteWallMs(parent) > child.beganWallMs
  );
}

/**
 * Sets `tip.committedWallMs` for each timeline that seems to have been written to after a child branched off. `known`
 * lists the timelines that a member or a backup is on. Their ancestors must have ended in failovers, and get 0. For the
 * others, `readLastCommit` returns the time of a segment's last commit.
 */
export async function recordLastCommits(
  branches: readonly TimelineBranch[],
  known: readonly number[],
  readLastCommit: (line: Lineage, number: number) => Promise<number | null | undefined>,
): Promise<void> {
  const lines = branches.filter(({ timeline }) => known.includes(timeline));
  const failedOver = new Set(lines.flatMap(({ history }) => history.map(({ timeline }) => timeline)));
  for (const parent of branches) {
    const { tip } = parent;
    const child = listChildren(parent, branches).find((each) => outlives(parent, each));
    if (!tip || !child) continue;
    const last = parseSegmentNumber(tip.file, parent);
    let wallMs = failedOver.has(parent.timeline) ? 0 : null;
    for (let number = last; wallMs === null && number > Math.max(0, last - MAX_SEARCHED); number -= 1)
      wallMs = (await readLastCommit(parent, number)) ?? null;
    if (wallMs !== null) tip.committedWallMs = wallMs - (wallMs % 1_000);
  }
}

/**
 * Finds the timeline that was written to last. A timeline is skipped if a later one includes all of its WAL, because an
 * old primary may have archived that WAL long after it was written.
 */
export function findLastWrittenBranch(branches: readonly TimelineBranch[]): TimelineBranch | undefined {
  const isContinued = ({ timeline, tip }: TimelineBranch) =>
    branches.some(
      (other) => other.history.some((entry) => entry.timeline === timeline) && (!tip || isOnLineage(other, tip.file)),
    );
  return branches
    .filter((branch) => !isContinued(branch))
    .toSorted((a, b) => lastWriteWallMs(a) - lastWriteWallMs(b) || a.timeline - b.timeline)
    .at(-1);
}

/** Explains to the operator why `line` may not be the dataservice's timeline. Returns null if there is no doubt. */
export function describeTimelineDoubt(line: TimelineBranch, branches: readonly TimelineBranch[]): string | null {
  const describeFork = (parent: TimelineBranch, child: TimelineBranch) =>
    `timeline ${child.timeline} left timeline ${parent.timeline} at ${formatUtcIso(child.beganWallMs)}, and timeline ${parent.timeline} was still written to at ${formatUtcIso(lastWriteWallMs(parent))}`;
  const path = [...line.history, line].map(({ timeline }) => branches.find((branch) => branch.timeline === timeline));
  for (const [index, parent] of path.entries()) {
    const child = path[index + 1];
    if (parent && child && outlives(parent, child))
      return `${describeFork(parent, child)}: timeline ${child.timeline} may be that of a test restore`;
  }
  const successor = listChildren(line, branches).find(
    (child) => outlives(line, child) && lastWriteWallMs(line) < child.beganWallMs + FENCING_MS,
  );
  return successor
    ? `${describeFork(line, successor)}: timeline ${line.timeline} may be that of a former primary`
    : null;
}
