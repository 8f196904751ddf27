/**
 * Which timeline of an archive is the dataservice's. A failover and a test restore both leave a timeline that is archived to
 * afterwards. But a former primary only archives what it had, and a dataservice continues to commit.
 */
import { utcSecond } from "#shared/domain/utc.ts";
import { isOn, type Line, numberOf } from "../../engine/postgres/archive/line.ts";

/** For so long a former primary that its clients no longer reach may still commit something, such as an ANALYZE. */
const FENCING_MS = 60_000;
/** How many segments before a timeline's end are searched for a commit. */
const MAX_SEARCHED = 16;

export interface Branch extends Line {
  /** When its history was archived, in whole seconds. */
  beganWallMs: number;
  /** Its last segment. `committedWallMs`: of its last commit that a later timeline lacks, where that matters; 0 if there is none. */
  tip: { file: string; archivedWallMs: number; committedWallMs?: number } | undefined;
}

const writtenWallMs = ({ tip, beganWallMs }: Branch): number =>
  tip ? Math.min(tip.archivedWallMs, tip.committedWallMs ?? Infinity) : beganWallMs;

const childrenOf = ({ timeline }: Branch, branches: readonly Branch[]): Branch[] =>
  branches.filter(({ history }) => history.at(-1)?.timeline === timeline);

/** Whether a timeline was written to, beyond the fork, after `child` had left it. */
function outlives(parent: Branch, child: Branch): boolean {
  return parent.tip !== undefined && !isOn(child, parent.tip.file) && writtenWallMs(parent) > child.beganWallMs;
}

/**
 * Sets `committedWallMs`. `known`: timelines on which a member or a backup is, so that a failover has led there. `commitIn` returns
 * the time of a segment's last commit.
 */
export async function noteLastCommits(
  branches: readonly Branch[],
  known: readonly number[],
  commitIn: (line: Line, number: number) => Promise<number | null | undefined>,
): Promise<void> {
  const lines = branches.filter(({ timeline }) => known.includes(timeline));
  const failedOver = new Set(lines.flatMap(({ history }) => history.map(({ timeline }) => timeline)));
  for (const parent of branches) {
    const { tip } = parent;
    const child = childrenOf(parent, branches).find((each) => outlives(parent, each));
    if (!tip || !child) continue;
    const last = numberOf(tip.file, parent);
    let wallMs = failedOver.has(parent.timeline) ? 0 : null;
    for (let number = last; wallMs === null && number > Math.max(0, last - MAX_SEARCHED); number -= 1)
      wallMs = (await commitIn(parent, number)) ?? null;
    if (wallMs !== null) tip.committedWallMs = wallMs - (wallMs % 1_000);
  }
}

/** WAL that a later timeline replays, too, is no sign of life: a former primary may have archived it long afterwards. */
export function lastWrittenTo(branches: readonly Branch[]): Branch | undefined {
  const isContinued = ({ timeline, tip }: Branch) =>
    branches.some(
      (other) => other.history.some((entry) => entry.timeline === timeline) && (!tip || isOn(other, tip.file)),
    );
  return branches
    .filter((branch) => !isContinued(branch))
    .toSorted((a, b) => writtenWallMs(a) - writtenWallMs(b) || a.timeline - b.timeline)
    .at(-1);
}

/** Why `line` may not be the dataservice's, for people; null if nothing speaks against it. */
export function doubtAbout(line: Branch, branches: readonly Branch[]): string | null {
  const fork = (parent: Branch, child: Branch) =>
    `timeline ${child.timeline} left timeline ${parent.timeline} at ${utcSecond(child.beganWallMs)}, and timeline ${parent.timeline} was still written to at ${utcSecond(writtenWallMs(parent))}`;
  const path = [...line.history, line].map(({ timeline }) => branches.find((branch) => branch.timeline === timeline));
  for (const [index, parent] of path.entries()) {
    const child = path[index + 1];
    if (parent && child && outlives(parent, child))
      return `${fork(parent, child)}: timeline ${child.timeline} may be that of a test restore`;
  }
  const successor = childrenOf(line, branches).find(
    (child) => outlives(line, child) && writtenWallMs(line) < child.beganWallMs + FENCING_MS,
  );
  return successor ? `${fork(line, successor)}: timeline ${line.timeline} may be that of a former primary` : null;
}
