/** How far pgBackRest's archive leads from each backup. It needs no server, no data directory and no coordinator. */
import { stat } from "node:fs/promises";
import { extname, join } from "node:path";
import type { RecoveryWindow } from "#shared/domain/archive.ts";
import { utcSecond } from "#shared/domain/utc.ts";
import type { Job } from "../../backup-driver.ts";
import {
  type Info,
  isSameCluster,
  programOf,
  type Repository,
  runPgbackrest,
  type StoredBackup,
} from "./repository.ts";
import { parseHistory } from "../wal/history.ts";
import { lastCommitIn } from "../archive/last-commit.ts";
import { fileOn, isOn, joined, type Line, neededBy, type Run, runWith } from "../archive/line.ts";
import { type Listed, Listing } from "./listing.ts";
import { inTemporaryDirectory } from "./temporary.ts";

/** How many segments before the end of a run are searched for a commit. */
export const MAX_SEARCHED = 64;
const UNPACKERS: Record<string, string> = { "": "cat", ".gz": "gzip", ".lz4": "lz4", ".zst": "zstd", ".bz2": "bzip2" };
/** Without `pipefail`: a file that is cut short does not unpack, or has the wrong size. */
const UNPACK = `command -v "$UNPACKER" >/dev/null || { echo "install $UNPACKER, which unpacks the archive's WAL" >&2; exit 1; }
"$@" | "$UNPACKER" $UNPACKER_OPTIONS >"$INTO"`;

export interface Reach {
  backup: StoredBackup;
  /** The last segment that follows the backup without a gap. */
  lastSegment: string;
  /** A recovery can stop at any time from the one to the other, which is that of the last commit in those segments. */
  window: RecoveryWindow;
  /** The segment after `lastSegment`, if the archive has later ones. Null if the archive ends there. */
  missing: string | null;
}

export interface Reaches {
  /** The value for `recovery_target_timeline`: `latest` may be that of somebody's test restore. */
  timeline: number;
  /** Why that timeline may not be the dataservice's, for people; null if nothing speaks against it. */
  doubt: string | null;
  /** Oldest first, without the backups that lack WAL of their own or are of another branch. */
  reaches: Reach[];
  windows: RecoveryWindow[];
}

/**
 * `backups`: of one cluster, oldest first. `timeline`: the one to follow, if not the one that was archived to last. A
 * segment counts if any repository that can be read has it, as for `archive-get`. `isAnyRecord`: as for
 * `lastCommitIn`. Rejects with a sentence for people.
 */
export async function reachesOf(
  job: Job,
  repository: Repository,
  {
    info,
    backups,
    timeline,
    isAnyRecord,
  }: { info: Info; backups: readonly StoredBackup[]; timeline?: number | undefined; isAnyRecord?: boolean },
): Promise<Reaches> {
  const ranges = info.archives.filter(({ cluster }) => isSameCluster(cluster, backups.at(-1)?.cluster ?? null));
  const listings = ranges.map((range) => new Listing(repository, range));
  for (const listing of listings) await listing.refresh(job);
  const [any] = listings.flatMap((listing) => listing.lasts.map((listed) => ({ listing, listed })));
  if (!any) return { timeline: timeline ?? 1, doubt: null, reaches: [], windows: [] };
  return inTemporaryDirectory(job, async (scratch) => {
    const into = join(scratch, "segment");
    const fetch = async ({ repo }: Listing, { path }: Listed): Promise<void> => {
      const unpacker = UNPACKERS[extname(path)] ?? extname(path).slice(1);
      const get = [...programOf(repository), "--log-level-console=off", `--repo=${repo}`, "repo-get", path];
      const variables = { UNPACKER: unpacker, UNPACKER_OPTIONS: unpacker === "cat" ? "" : "-dc", INTO: into };
      await job.run(["sh", "-c", UNPACK, "sh", ...get], variables);
    };
    await fetch(any.listing, any.listed);
    const segmentBytes = (await stat(into)).size;
    if (!Number.isInteger(Math.log2(segmentBytes)))
      throw new Error(`${any.listed.path} in repo${any.listing.repo} is no whole WAL segment`);
    const branches = await branchesOf(job, repository, listings, segmentBytes);
    const line =
      timeline === undefined ? lastArchivedTo(branches) : branches.find((each) => each.timeline === timeline);
    if (!line) throw new Error(`the archive has no history of timeline ${timeline ?? "1"}`);
    const commitIn = async (number: number): Promise<number | null> => {
      for (const listing of listings) {
        const listed = await listing.find(job, fileOn(line, number));
        if (listed) return fetch(listing, listed).then(() => lastCommitIn(into, number, isAnyRecord));
      }
      throw new Error(`${fileOn(line, number)} has just left the archive: try again`);
    };
    const runs = joined(listings.flatMap((listing) => listing.held(line)));
    const reaches = await reachesOn(line, { runs, backups, commitIn, maxSearched: MAX_SEARCHED });
    const doubt = timeline === undefined ? doubtAbout(line, branches) : null;
    return { timeline: line.timeline, doubt, reaches, windows: windowsOf(reaches) };
  });
}

interface Holdings {
  runs: readonly Run[];
  backups: readonly StoredBackup[];
  /** The time of the last commit in a segment of the line. */
  commitIn: (number: number) => Promise<number | null>;
  maxSearched: number;
}

export async function reachesOn(line: Line, { runs, backups, commitIn, maxSearched }: Holdings): Promise<Reach[]> {
  const ends = new Map<Run, number>();
  const endOf = async (run: Run, needed: Run): Promise<number> => {
    for (let number = run.last; number > Math.max(needed.last, run.last - maxSearched); number -= 1) {
      const wallMs = await commitIn(number);
      if (wallMs !== null) return wallMs;
    }
    return 0;
  };
  const reaches: Reach[] = [];
  for (const backup of backups) {
    const needed = neededBy(backup, line);
    const run = needed && runWith(runs, needed);
    if (!run) continue;
    const endWallMs = ends.get(run) ?? (await endOf(run, needed));
    ends.set(run, endWallMs);
    // The backup has ended within this second. If no commit is archived after it, its end is all that can be recovered.
    const fromWallMs = backup.stopWallMs + 1_000;
    const atEnd = { fromWallMs: backup.stopWallMs, toWallMs: backup.stopWallMs };
    reaches.push({
      backup,
      lastSegment: fileOn(line, run.last),
      window: endWallMs >= fromWallMs ? { fromWallMs, toWallMs: endWallMs } : atEnd,
      missing: run === runs.at(-1) ? null : fileOn(line, run.last + 1),
    });
  }
  return reaches;
}

/** `reaches`: oldest first. */
export function windowsOf(reaches: readonly Reach[]): RecoveryWindow[] {
  const windows: RecoveryWindow[] = [];
  for (const { window } of reaches) {
    const before = windows.at(-1);
    if (before && window.fromWallMs <= before.toWallMs) before.toWallMs = Math.max(before.toWallMs, window.toWallMs);
    else windows.push({ ...window });
  }
  return windows;
}

export interface Branch extends Line {
  /** When its history was archived. */
  beganWallMs: number;
  /** Its last segment. */
  tip: { file: string; archivedWallMs: number } | undefined;
}

async function branchesOf(job: Job, repository: Repository, listings: Listing[], segmentBytes: number) {
  const lasts = listings.flatMap((listing) => listing.lasts).toSorted((a, b) => (a.file < b.file ? -1 : 1));
  const tipOf = (timeline: number) => lasts.findLast(({ file }) => Number.parseInt(file.slice(0, 8), 16) === timeline);
  const branches: Branch[] = [{ timeline: 1, history: [], segmentBytes, beganWallMs: 0, tip: tipOf(1) }];
  for (const { repo, histories } of listings) {
    for (const [timeline, { path, archivedWallMs: beganWallMs }] of histories) {
      if (branches.some((branch) => branch.timeline === timeline)) continue;
      const history = parseHistory(await runPgbackrest(job, repository, [`--repo=${repo}`, "repo-get", path]));
      branches.push({ timeline, history, segmentBytes, beganWallMs, tip: tipOf(timeline) });
    }
  }
  return branches;
}

/** WAL that a later timeline replays, too, is no sign of life: a former primary may have archived it long afterwards. */
export function lastArchivedTo(branches: readonly Branch[]): Branch | undefined {
  const isContinued = ({ timeline, tip }: Branch) =>
    branches.some(
      (other) => other.history.some((entry) => entry.timeline === timeline) && (!tip || isOn(other, tip.file)),
    );
  const lastWallMs = ({ tip, beganWallMs }: Branch) => tip?.archivedWallMs ?? beganWallMs;
  return branches
    .filter((branch) => !isContinued(branch))
    .toSorted((a, b) => lastWallMs(a) - lastWallMs(b) || a.timeline - b.timeline)
    .at(-1);
}

/** A former primary archives nothing of its own once its successor is open. A dataservice does, beside a test restore. */
export function doubtAbout(line: Branch, branches: readonly Branch[]): string | null {
  const path = [...line.history, line].map(({ timeline }) => branches.find((branch) => branch.timeline === timeline));
  for (const [index, parent] of path.entries()) {
    const child = path[index + 1];
    if (!child || !parent?.tip || isOn(line, parent.tip.file)) continue;
    if (parent.tip.archivedWallMs <= child.beganWallMs) continue;
    const [began, continued] = [child.beganWallMs, parent.tip.archivedWallMs].map(utcSecond);
    return `timeline ${child.timeline} left timeline ${parent.timeline} at ${began}, and timeline ${parent.timeline} was still archived to at ${continued}: timeline ${child.timeline} may be that of a test restore`;
  }
  return null;
}
