/** How far pgBackRest's archive leads from each backup. It needs no server, no data directory and no coordinator. */
import { stat } from "node:fs/promises";
import { extname, join } from "node:path";
import type { RecoveryWindow } from "#shared/domain/archive.ts";
import {
  type Info,
  isSameCluster,
  programOf,
  type Repository,
  runPgbackrest,
  type StoredBackup,
} from "./repository.ts";
import { parseHistory } from "../../engine/postgres/wal/history.ts";
import { type Counted, lastCommitIn } from "./last-commit.ts";
import { fileOn, joined, type Line, neededBy, type Run, runWith } from "../../engine/postgres/archive/line.ts";
import { type Branch, doubtAbout, lastWrittenTo, noteLastCommits } from "./branches.ts";
import { type Listed, Listing } from "./listing.ts";
import { inTemporaryDirectory } from "./temporary.ts";
import type { Job } from "../../os/job.ts";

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

interface Question {
  info: Info;
  /** Of one cluster, oldest first. */
  backups: readonly StoredBackup[];
  /** The one to follow, if not the one that was written to last. */
  timeline?: number | undefined;
  /** That of this host's member. */
  ownTimeline?: number | undefined;
  /** The records at which a window ends. */
  counted?: Counted;
}

/** A segment counts if any repository that can be read has it, as for `archive-get`. Rejects with a sentence for people. */
export async function reachesOf(job: Job, repository: Repository, question: Question): Promise<Reaches> {
  const { info, backups, timeline, ownTimeline, counted } = question;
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
    /** Undefined if the archive lacks the segment. */
    const timeIn = async (on: Line, number: number, which = counted): Promise<number | null | undefined> => {
      for (const listing of listings) {
        const listed = await listing.find(job, fileOn(on, number));
        if (listed) return fetch(listing, listed).then(() => lastCommitIn(into, number, which));
      }
      return undefined;
    };
    const known = [ownTimeline ?? 1, ...backups.map(({ wal }) => Number.parseInt(wal?.stop.slice(0, 8) ?? "1", 16))];
    if (timeline === undefined) await noteLastCommits(branches, known, (on, number) => timeIn(on, number, "commits"));
    const line = timeline === undefined ? lastWrittenTo(branches) : branches.find((each) => each.timeline === timeline);
    if (!line) throw new Error(`the archive has no history of timeline ${timeline ?? "1"}`);
    const commitIn = async (number: number): Promise<number | null> => {
      const wallMs = await timeIn(line, number);
      if (wallMs === undefined) throw new Error(`${fileOn(line, number)} has just left the archive: try again`);
      return wallMs;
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
