/**
 * Finds the WAL segments that one pgBackRest repository is missing after its newest backup, and archives those that
 * this host can get. Spec: SLOT-2
 */
import { existsSync } from "node:fs";
import { readdir } from "node:fs/promises";
import type { PostgresOptions } from "../../engine/postgres/options.ts";
import { historyFile } from "../../engine/postgres/wal/history.ts";
import { getArchive } from "../../engine/postgres/archive/command.ts";
import {
  clipRanges,
  segmentFileOnLineage,
  findGaps,
  isOnLineage,
  mergeRanges,
  type Lineage,
  parseSegmentNumber,
  type SegmentRange,
} from "../../engine/postgres/archive/lineage.ts";
import type { WalListing } from "./listing.ts";
import { walPath, isReady } from "../../engine/postgres/archive/status.ts";

/** One pass archives at most this many segments, so that the report on the archive's state is not delayed for long. */
const MAX_STORED = 32;

export interface CloseGapsOptions {
  options: PostgresOptions;
  signal: AbortSignal;
  line: Lineage;
  /** The number of the last complete segment on this server's disk. */
  lastComplete: number;
  /** The segments that any repository has. */
  inAnyRepo: readonly SegmentRange[];
  /** Fetches a segment from a repository, and calls `use` with the path of the copy. */
  withFetched: <T>(file: string, use: (path: string) => Promise<T>) => Promise<T>;
  /** Removes an empty file that has the segment's name in the repository. */
  removeEmpty: (file: string) => Promise<void>;
  /** Lists the repository again. */
  refresh: () => Promise<void>;
  maxStored?: number;
  onStored?: () => void;
}

/**
 * Archives missing segments in `range`. Returns the holes that will remain, because this host has no copy or
 * `archive_command` did not fill them. Holes that a later pass can fill are not returned.
 */
export async function closeGaps(
  listing: WalListing,
  range: SegmentRange,
  context: CloseGapsOptions,
): Promise<SegmentRange[]> {
  const { options, line, lastComplete, inAnyRepo, withFetched, removeEmpty, refresh } = context;
  const { dataDirectory, log } = options;
  const holes = () => findGaps(listing.segmentsOn(line), range);
  const initialHoles = holes();
  const archive = initialHoles.length === 0 ? null : getArchive(options, context.signal);
  if (!archive) return initialHoles;
  const history = walPath(dataDirectory, historyFile(line.timeline));
  if (
    !listing.histories.has(line.timeline) &&
    existsSync(history) &&
    !isReady(dataDirectory, historyFile(line.timeline))
  ) {
    await archive.store(history);
    await refresh();
  }
  const local = clipRanges(await listLocalRuns(dataDirectory, line), { first: 0, last: lastComplete });
  const available = mergeRanges([...local, ...inAnyRepo]);
  const wanted = holes().flatMap((hole) => clipRanges(available, hole));
  const tried = takeFirstSegments(wanted, context.maxStored ?? MAX_STORED);
  for (const number of tried) {
    const file = segmentFileOnLineage(line, number);
    const path = walPath(dataDirectory, file);
    const isLocal = number <= lastComplete && existsSync(path);
    const store = () => (isLocal ? archive.store(path) : withFetched(file, archive.store));
    const fault = await removeEmpty(file).then(store).catch(String);
    if (fault !== null) {
      log.warn({ file, repo: listing.repo, said: fault }, "a gap in the archive was not closed");
      break;
    }
    context.onStored?.();
  }
  if (tried.length > 0) await refresh();
  const remaining = holes();
  const stored = tried.filter((number) => clipRanges(remaining, { first: number, last: number }).length === 0);
  if (stored.length > 0)
    log.info(
      { repo: listing.repo, files: stored.map((number) => segmentFileOnLineage(line, number)) },
      "missing WAL was archived",
    );
  return stored.length < tried.length ? remaining : remaining.flatMap((hole) => findGaps(available, hole));
}

async function listLocalRuns(dataDirectory: string, line: Lineage): Promise<SegmentRange[]> {
  const files = (await readdir(walPath(dataDirectory, ""))).filter((file) => isOnLineage(line, file));
  return mergeRanges(
    files.map((file) => ({ first: parseSegmentNumber(file, line), last: parseSegmentNumber(file, line) })),
  );
}

function takeFirstSegments(runs: readonly SegmentRange[], count: number): number[] {
  const listNumbers = ({ first, last }: SegmentRange) =>
    Array.from({ length: Math.min(count, last - first + 1) }, (_, at) => first + at);
  return runs.slice(0, count).flatMap(listNumbers).slice(0, count);
}
