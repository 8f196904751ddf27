/**
 * Computes how far each backup can be recovered with pgBackRest's archive. It needs no server, no data directory and no
 * coordinator.
 */
import { stat } from "node:fs/promises";
import { extname, join } from "node:path";
import {
  type PgbackrestInfo,
  isSameCluster,
  pgbackrestCommand,
  type PgbackrestStanza,
  runPgbackrest,
  type PgbackrestBackup,
} from "./repository.ts";
import { parseHistory } from "../../engine/postgres/wal/history.ts";
import { type CountedRecords, readLastCommitTime } from "./last-commit.ts";
import {
  segmentFileOnLineage,
  mergeRanges,
  type Lineage,
  getBackupSegmentRange,
  type SegmentRange,
  findContainingRange,
} from "../../engine/postgres/archive/lineage.ts";
import { type TimelineBranch, describeTimelineDoubt, findLastWrittenBranch, recordLastCommits } from "./branches.ts";
import { type RepositoryFile, WalListing } from "./listing.ts";
import { inTemporaryDirectory } from "./temporary.ts";
import type { Job } from "../../os/job.ts";
import type { RecoveryWindow } from "#shared/domain/messages.ts";

/** How many segments are searched for a commit, backwards from the end of a gapless range of WAL. */
export const MAX_SEARCHED = 64;
const UNPACKERS: Record<string, string> = { "": "cat", ".gz": "gzip", ".lz4": "lz4", ".zst": "zstd", ".bz2": "bzip2" };
/** The script needs no `pipefail`, because a truncated file either fails to decompress or has the wrong size. */
const UNPACK = `command -v "$UNPACKER" >/dev/null || { echo "install $UNPACKER, which unpacks the archive's WAL" >&2; exit 1; }
"$@" | "$UNPACKER" $UNPACKER_OPTIONS >"$INTO"`;

export interface BackupReach {
  backup: PgbackrestBackup;
  /** The last segment that follows the backup without a gap. */
  lastSegment: string;
  /** A recovery can stop at any time in this window. It ends at the last commit up to `lastSegment`. */
  window: RecoveryWindow;
  /** The segment after `lastSegment`, if the archive has later ones. Null if the archive ends there. */
  missing: string | null;
}

export interface ArchiveReach {
  /**
   * The value for `recovery_target_timeline`. `latest` is not safe, because it may be the timeline of a test restore.
   */
  timeline: number;
  /** Explains to the operator why that timeline may not be the dataservice's. Null if there is no doubt. */
  doubt: string | null;
  /** Oldest first. Backups whose own WAL is missing, or that are on another branch, are left out. */
  reaches: BackupReach[];
  windows: RecoveryWindow[];
}

interface ReachQuery {
  info: PgbackrestInfo;
  /** The backups of one cluster, oldest first. */
  backups: readonly PgbackrestBackup[];
  /** The timeline to follow. The default is the one that was written to last. */
  timeline?: number | undefined;
  /** The timeline of this host's member. */
  ownTimeline?: number | undefined;
  /** The kinds of record at which a window can end. */
  counted?: CountedRecords;
}

/**
 * Computes the recoverable times of each backup. A segment counts as archived if any readable repository has it, as
 * with `archive-get`. Rejects with a message that can be shown to an operator.
 */
export async function computeArchiveReach(
  job: Job,
  repository: PgbackrestStanza,
  query: ReachQuery,
): Promise<ArchiveReach> {
  const { info, backups, timeline, ownTimeline, counted } = query;
  const ranges = info.archives.filter(({ cluster }) => isSameCluster(cluster, backups.at(-1)?.cluster ?? null));
  const listings = ranges.map((range) => new WalListing(repository, range));
  for (const listing of listings) await listing.refresh(job);
  const [sample] = listings.flatMap((listing) => listing.lastSegments.map((listed) => ({ listing, listed })));
  if (!sample) return { timeline: timeline ?? 1, doubt: null, reaches: [], windows: [] };
  return inTemporaryDirectory(job, async (temporaryDirectory) => {
    const into = join(temporaryDirectory, "segment");
    const fetch = async ({ repo }: WalListing, { path }: RepositoryFile): Promise<void> => {
      const unpacker = UNPACKERS[extname(path)] ?? extname(path).slice(1);
      const get = [...pgbackrestCommand(repository), "--log-level-console=off", `--repo=${repo}`, "repo-get", path];
      const variables = { UNPACKER: unpacker, UNPACKER_OPTIONS: unpacker === "cat" ? "" : "-dc", INTO: into };
      await job.run(["sh", "-c", UNPACK, "sh", ...get], variables);
    };
    await fetch(sample.listing, sample.listed);
    const segmentBytes = (await stat(into)).size;
    if (!Number.isInteger(Math.log2(segmentBytes)))
      throw new Error(`${sample.listed.path} in repo${sample.listing.repo} is no whole WAL segment`);
    const branches = await listBranches(job, repository, listings, segmentBytes);
    /**
     * Returns the time of the segment's last record of the kind `which`, or null if it has none. Returns undefined if
     * the segment is not in the archive.
     */
    const readSegmentTime = async (
      on: Lineage,
      number: number,
      which = counted,
    ): Promise<number | null | undefined> => {
      for (const listing of listings) {
        const listed = await listing.find(job, segmentFileOnLineage(on, number));
        if (listed) return fetch(listing, listed).then(() => readLastCommitTime(into, number, which));
      }
      return undefined;
    };
    const known = [ownTimeline ?? 1, ...backups.map(({ wal }) => Number.parseInt(wal?.stop.slice(0, 8) ?? "1", 16))];
    if (timeline === undefined)
      await recordLastCommits(branches, known, (on, number) => readSegmentTime(on, number, "commits"));
    const line =
      timeline === undefined ? findLastWrittenBranch(branches) : branches.find((each) => each.timeline === timeline);
    if (!line) throw new Error(`the archive has no history of timeline ${timeline ?? "1"}`);
    const readLastCommit = async (number: number): Promise<number | null> => {
      const wallMs = await readSegmentTime(line, number);
      if (wallMs === undefined)
        throw new Error(`${segmentFileOnLineage(line, number)} has just left the archive: try again`);
      return wallMs;
    };
    const runs = mergeRanges(listings.flatMap((listing) => listing.segmentsOn(line)));
    const reaches = await computeBackupReaches(line, { runs, backups, readLastCommit, maxSearched: MAX_SEARCHED });
    const doubt = timeline === undefined ? describeTimelineDoubt(line, branches) : null;
    return { timeline: line.timeline, doubt, reaches, windows: mergeWindows(reaches) };
  });
}

interface ArchiveContents {
  runs: readonly SegmentRange[];
  backups: readonly PgbackrestBackup[];
  /** Returns the time of the last commit in the segment with this number. */
  readLastCommit: (number: number) => Promise<number | null>;
  maxSearched: number;
}

export async function computeBackupReaches(
  line: Lineage,
  { runs, backups, readLastCommit, maxSearched }: ArchiveContents,
): Promise<BackupReach[]> {
  const ends = new Map<SegmentRange, number>();
  const findEndTime = async (run: SegmentRange, needed: SegmentRange): Promise<number> => {
    for (let number = run.last; number > Math.max(needed.last, run.last - maxSearched); number -= 1) {
      const wallMs = await readLastCommit(number);
      if (wallMs !== null) return wallMs;
    }
    return 0;
  };
  const reaches: BackupReach[] = [];
  for (const backup of backups) {
    const needed = getBackupSegmentRange(backup, line);
    const run = needed && findContainingRange(runs, needed);
    if (!run) continue;
    const endWallMs = ends.get(run) ?? (await findEndTime(run, needed));
    ends.set(run, endWallMs);
    // pgBackRest records only the second in which the backup ended. If no later commit is archived, only the backup's
    // end can be recovered.
    const fromWallMs = backup.stopWallMs + 1_000;
    const atEnd = { fromWallMs: backup.stopWallMs, toWallMs: backup.stopWallMs };
    reaches.push({
      backup,
      lastSegment: segmentFileOnLineage(line, run.last),
      window: endWallMs >= fromWallMs ? { fromWallMs, toWallMs: endWallMs } : atEnd,
      missing: run === runs.at(-1) ? null : segmentFileOnLineage(line, run.last + 1),
    });
  }
  return reaches;
}

/** Merges overlapping windows. `reaches` must be sorted oldest first. */
export function mergeWindows(reaches: readonly BackupReach[]): RecoveryWindow[] {
  const windows: RecoveryWindow[] = [];
  for (const { window } of reaches) {
    const before = windows.at(-1);
    if (before && window.fromWallMs <= before.toWallMs) before.toWallMs = Math.max(before.toWallMs, window.toWallMs);
    else windows.push({ ...window });
  }
  return windows;
}

async function listBranches(job: Job, repository: PgbackrestStanza, listings: WalListing[], segmentBytes: number) {
  const lastSegments = listings
    .flatMap((listing) => listing.lastSegments)
    .toSorted((a, b) => (a.file < b.file ? -1 : 1));
  const findTip = (timeline: number) =>
    lastSegments.findLast(({ file }) => Number.parseInt(file.slice(0, 8), 16) === timeline);
  const branches: TimelineBranch[] = [{ timeline: 1, history: [], segmentBytes, beganWallMs: 0, tip: findTip(1) }];
  for (const { repo, histories } of listings) {
    for (const [timeline, { path, archivedWallMs: beganWallMs }] of histories) {
      if (branches.some((branch) => branch.timeline === timeline)) continue;
      const history = parseHistory(await runPgbackrest(job, repository, [`--repo=${repo}`, "repo-get", path]));
      branches.push({ timeline, history, segmentBytes, beganWallMs, tip: findTip(timeline) });
    }
  }
  return branches;
}
