/**
 * Watches all pgBackRest repositories, on every member. Each member closes the gaps that it can. The primary knows how
 * far the archive should reach, so it also reports which times can be recovered. Spec: SLOT-2
 */
import { join } from "node:path";
import type { Lsn, Position } from "#shared/domain/position.ts";
import { Deadline } from "../../os/deadline.ts";
import { repeat } from "../../os/wait.ts";
import type { ArchiveHost, ArchiveWatcher } from "../driver.ts";
import { findRepoFault } from "./check.ts";
import {
  readClusterIdentity,
  type PgbackrestInfo,
  isSameCluster,
  readInfo,
  type PgbackrestStanza,
  runPgbackrest,
  type PgbackrestBackup,
  usableBackups,
} from "./repository.ts";
import type { PostgresOptions } from "../../engine/postgres/options.ts";
import { readSegmentBytes } from "../../engine/postgres/wal/extent.ts";
import { historyFile, TimelineHistories } from "../../engine/postgres/wal/history.ts";
import { closeGaps } from "./gaps.ts";
import { readLastCommitTime } from "./last-commit.ts";
import {
  clipRanges,
  segmentFileOnLineage,
  mergeRanges,
  type Lineage,
  getBackupSegmentRange,
  segmentNumberAt,
  type SegmentRange,
} from "../../engine/postgres/archive/lineage.ts";
import type { GapCloser } from "../../engine/postgres/archive/gap-closer.ts";
import { WalListing } from "./listing.ts";
import { MAX_SEARCHED, computeBackupReaches, mergeWindows } from "./reach.ts";
import { inTemporaryDirectory } from "./temporary.ts";
import { walPath, findLastArchivedSegment } from "../../engine/postgres/archive/status.ts";
import type { Job } from "../../os/job.ts";
import { withoutArchiveCommands } from "../../engine/postgres/archive/command.ts";
import type { ArchiveReport } from "#shared/domain/messages.ts";

const TICK_MS = 1_000;
const CHECK_EVERY_MS = { primary: 15_000, replica: 30_000 };
/** A pgBackRest call is reported as hanging after SLOW_MS, and killed after CALL_TIMEOUT_MS. */
const SLOW_MS = 15_000;
const CALL_TIMEOUT_MS = 120_000;

type ArchiveObservation = Pick<ArchiveReport, "windows" | "gap" | "newestBackupWallMs">;

/**
 * The state of the primary or of a streaming replica. Only their WAL is known to be on the dataservice's current
 * history.
 */
interface WatchedServer {
  position: Position;
  isPrimary: boolean;
}

/**
 * The part of this server's WAL that no failover has discarded, and the last segment up to which it is used to fill
 * gaps in the archive.
 */
interface LocalWal {
  line: Lineage;
  lsn: Lsn;
  /**
   * The last segment to check. The default is each repository's last one, because the primary has yet to archive what
   * follows.
   */
  last?: number;
  /**
   * Called after each segment is archived. If this is set, there is no limit on the number of segments archived in one
   * pass.
   */
  onStored?: () => void;
}

interface CloseGapsResult {
  info: PgbackrestInfo;
  usable: PgbackrestBackup[];
  /** The usable backups from which `line` continues. */
  backups: PgbackrestBackup[];
  gaps: string[];
  held: SegmentRange[];
}

export class RepositoryWatch implements ArchiveWatcher {
  readonly #host: ArchiveHost;
  readonly #options: PostgresOptions;
  readonly #repository: PgbackrestStanza;
  /** Aborts the check that is in progress. */
  #checkAbort = new AbortController();
  #listings = new Map<string, WalListing>();
  /** Caches the time of the last commit in each segment that the previous check needed. */
  #commits = new Map<string, number | null>();
  #nextCheck = new Deadline(0);
  #roleAndTimeline = "";
  #labels = "";
  #observed: (ArchiveObservation & { atMs: number }) | null = null;
  #failing: { sinceMs: number; detail: string } | null = null;
  #callSinceMs: number | null = null;

  constructor(host: ArchiveHost, options: PostgresOptions, repository: PgbackrestStanza) {
    this.#host = host;
    this.#options = options;
    this.#repository = repository;
    void repeat({ everyMs: TICK_MS, ref: false }, () => this.#tick());
  }

  get report(): ArchiveReport | undefined {
    const nowMs = performance.now();
    const sinceMs = this.#callSinceMs ?? nowMs;
    const hanging =
      nowMs - sinceMs > SLOW_MS ? { sinceMs, detail: "pgBackRest gets no answer from a repository" } : null;
    const failing = this.#failing ?? hanging;
    if (!this.#observed && !failing) return undefined;
    const { atMs, ...observed } = this.#observed ?? { windows: [], gap: null, atMs: -Infinity };
    return {
      ...observed,
      failing: failing && { forMs: nowMs - failing.sinceMs, detail: failing.detail },
      ageMs: nowMs - atMs,
    };
  }

  /** Never rejects. */
  async #tick(): Promise<void> {
    const member = this.#host.member();
    const view = member?.live.view;
    if (view?.report.state !== "running" || !view.position) return void (this.#failing = null);
    const isPrimary = member?.phase.kind === "open" && !view.report.inRecovery;
    if (!isPrimary && !view.receiver.streaming) return void (this.#failing = null);
    const roleAndTimeline = `${isPrimary} ${view.position.timeline}`;
    if (roleAndTimeline === this.#roleAndTimeline && !this.#nextCheck.isExpired) return;
    [this.#roleAndTimeline, this.#nextCheck] = [
      roleAndTimeline,
      new Deadline(CHECK_EVERY_MS[isPrimary ? "primary" : "replica"]),
    ];
    const atMs = performance.now();
    const faults: string[] = [];
    try {
      const observed = await this.#check({ position: view.position, isPrimary }, faults);
      if (observed) this.#observed = { ...observed, atMs };
    } catch (error) {
      faults.push((error as Error).message);
    }
    this.#failing = faults.length === 0 ? null : { sinceMs: this.#failing?.sinceMs ?? atMs, detail: faults.join("; ") };
  }

  /** Checks the repositories once. Returns null if none can be read, because then nothing is known. */
  async #check({ position, isPrimary }: WatchedServer, faults: string[]): Promise<ArchiveObservation | null> {
    const { dataDirectory } = this.#options;
    const segmentBytes = readSegmentBytes(dataDirectory, position.timeline);
    if (segmentBytes === null) return null;
    const line = { ...position, segmentBytes };
    // `due` is the last segment that the server has archived. It is read before the repositories are listed, so a
    // segment up to it that the listing lacks is really missing.
    const due = findLastArchivedSegment(dataDirectory, line);
    this.#checkAbort = new AbortController();
    const job = this.#job(this.#checkAbort.signal);
    const found = await this.#closeGaps(job, { line, lsn: position.lsn, ...(isPrimary && { last: due }) }, faults);
    if (!found) return null;
    const { info, usable, backups, gaps, held } = found;
    const newestBackupWallMs = Math.max(0, ...info.backups.map(({ stopWallMs }) => stopWallMs));
    if (!isPrimary) return { windows: [], gap: null, newestBackupWallMs };
    if (backups.length === 0 && info.backups.length > 0) gaps.push(explainUnusableBackups(info, usable));
    const windows = await this.#computeWindows(job, line, backups, clipRanges(held, { first: 0, last: due }));
    return { windows, gap: gaps.length === 0 ? null : { detail: gaps.join("; ") }, newestBackupWallMs };
  }

  /**
   * Fills gaps in the archive from this server's WAL, up to the point where it diverged. It is called before a rebuild,
   * which would remove that WAL. The periodic check cannot do this, because it runs only on the primary and on
   * streaming replicas.
   */
  readonly closeGaps: GapCloser = async ({ timeline, lsn }, { signal, onStored }) => {
    const { dataDirectory } = this.#options;
    this.#checkAbort.abort();
    await withoutArchiveCommands(dataDirectory, async () => {});
    const segmentBytes = readSegmentBytes(dataDirectory, timeline);
    if (segmentBytes === null) return;
    const line = { timeline, history: new TimelineHistories(dataDirectory).ancestors(timeline), segmentBytes };
    const job = this.#job(signal);
    // The cached listings are dropped, because they do not show what has been deleted since.
    this.#listings = new Map();
    await this.#closeGaps(job, { line, lsn, last: segmentNumberAt(lsn, line) - 1, onStored }, []);
  };

  async #closeGaps(
    job: Job,
    { line, lsn, last, onStored }: LocalWal,
    faults: string[],
  ): Promise<CloseGapsResult | null> {
    const cluster = readClusterIdentity(this.#options.dataDirectory);
    if (!cluster) return null;
    const info = await readInfo(job, this.#repository);
    for (const state of info.repos) {
      const fault = findRepoFault(state, this.#repository, cluster);
      if (fault) faults.push(`repo${state.repo}: ${fault.found}: ${fault.remedy}`);
    }
    if (info.repos.every(({ fault }) => fault !== null)) return null;
    const usable = usableBackups(info, cluster);
    const backups = usable.filter((backup) => getBackupSegmentRange(backup, line) !== null);
    const findFirstNeeded = ({ repo }: WalListing) => {
      const newest = backups.findLast((backup) => backup.repo === repo);
      return (newest && getBackupSegmentRange(newest, line)?.first) ?? Infinity;
    };
    const listings = this.#updateListings(info, (range) => isSameCluster(range.cluster, cluster));
    const refresh = (listing: WalListing) =>
      listing.refresh(job, listing.directoriesWithHoles(line, findFirstNeeded(listing)));
    for (const listing of listings) await refresh(listing);
    const archived = () => mergeRanges(listings.flatMap((listing) => listing.segmentsOn(line)));
    const gaps: string[] = [];
    for (const listing of listings) {
      const [hole, ...more] = await closeGaps(
        listing,
        { first: findFirstNeeded(listing), last: last ?? listing.segmentsOn(line).at(-1)?.last ?? -1 },
        {
          options: this.#options,
          signal: job.signal,
          line,
          lastComplete: segmentNumberAt(lsn, line) - 1,
          inAnyRepo: archived(),
          withFetched: (file, use) => this.#withFetched(job, file, use),
          removeEmpty: (file) => listing.removeEmpty(job, file),
          refresh: () => refresh(listing),
          ...(onStored && { maxStored: Infinity, onStored }),
        },
      );
      if (hole) gaps.push(describeGap(listing, line, hole, more.length));
    }
    return { info, usable, backups, gaps, held: archived() };
  }

  /**
   * Returns a listing for each repository. The cached listings are dropped whenever the backups have changed, because a
   * new backup may have expired older ones and their WAL.
   */
  #updateListings(
    { archives, backups }: PgbackrestInfo,
    isOurs: (range: PgbackrestInfo["archives"][number]) => boolean,
  ): WalListing[] {
    const labels = backups.map(({ label }) => label).join();
    const known = labels === this.#labels ? this.#listings : new Map<string, WalListing>();
    this.#labels = labels;
    this.#listings = new Map(
      archives.filter(isOurs).map((range) => {
        const key = `${range.repo} ${range.archiveId}`;
        return [key, known.get(key) ?? new WalListing(this.#repository, range)];
      }),
    );
    return [...this.#listings.values()];
  }

  async #computeWindows(
    job: Job,
    line: Lineage,
    backups: PgbackrestBackup[],
    runs: SegmentRange[],
  ): Promise<ArchiveObservation["windows"]> {
    const commits = new Map<string, number | null>();
    const readLastCommit = async (number: number): Promise<number | null> => {
      const file = segmentFileOnLineage(line, number);
      const read = (path: string) => readLastCommitTime(path, number);
      const readLocal = () => read(walPath(this.#options.dataDirectory, file));
      const known = this.#commits.get(file);
      const wallMs = known !== undefined ? known : await readLocal().catch(() => this.#withFetched(job, file, read));
      commits.set(file, wallMs);
      return wallMs;
    };
    const reaches = await computeBackupReaches(line, {
      runs,
      backups,
      readLastCommit,
      maxSearched: MAX_SEARCHED + this.#commits.size,
    });
    this.#commits = commits;
    return mergeWindows(reaches);
  }

  #withFetched<T>(job: Job, file: string, use: (path: string) => Promise<T>): Promise<T> {
    return inTemporaryDirectory(job, async (directory) => {
      const path = join(directory, file);
      const args = [`--pg1-path=${this.#options.dataDirectory}`, "--no-archive-async", "archive-get", file, path];
      await runPgbackrest(job, this.#repository, args);
      return use(path);
    });
  }

  /**
   * Returns a job whose timeout applies to each call separately. The first check of a large archive may take long,
   * although no single call does. Warnings are dropped here, because `rex agent --check` reports them.
   */
  #job(signal: AbortSignal): Job {
    const run: Job["run"] = (...call) => {
      this.#callSinceMs = performance.now();
      const job = this.#host.job(AbortSignal.any([signal, AbortSignal.timeout(CALL_TIMEOUT_MS)]));
      return job.run(...call).finally(() => (this.#callSinceMs = null));
    };
    return { ...this.#host.job(signal), run, warn: () => {} };
  }
}

function describeGap(
  { repo, histories }: WalListing,
  line: Lineage,
  { first, last }: SegmentRange,
  more: number,
): string {
  const range =
    first === last
      ? segmentFileOnLineage(line, first)
      : `${segmentFileOnLineage(line, first)} to ${segmentFileOnLineage(line, last)}`;
  const history = line.timeline === 1 || histories.has(line.timeline) ? "" : `${historyFile(line.timeline)}, or `;
  return `repo${repo} lacks ${history}${range}${more === 0 ? "" : " and later segments"}`;
}

function explainUnusableBackups({ backups }: PgbackrestInfo, usable: PgbackrestBackup[]): string {
  if (usable.length > 0) return "all backups hold WAL that a failover has given up";
  return backups.at(-1)?.isDamaged
    ? "no backup is without damaged pages"
    : "all backups are of another cluster, as before a major upgrade";
}
