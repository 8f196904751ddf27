/**
 * Finds the WAL segments that one pgBackRest repository is missing after its newest backup, and archives those that
 * this host can get. Spec: SLOT-2
 */
import { existsSync } from "node:fs";
import { readdir } from "node:fs/promises";
import type { PostgresOptions } from "../../engine/postgres/options.ts";
import { historyFile } from "../../engine/postgres/wal/history.ts";
import { archiveOf } from "../../engine/postgres/archive/command.ts";
import {
  clipped,
  fileOn,
  holesIn,
  isOn,
  joined,
  type Line,
  numberOf,
  type Run,
} from "../../engine/postgres/archive/line.ts";
import type { Listing } from "./listing.ts";
import { inLog, isReady } from "../../engine/postgres/archive/status.ts";

/** One pass archives at most this many segments, so that the report stays fresh. */
const MAX_STORED = 32;

export interface Closing {
  options: PostgresOptions;
  signal: AbortSignal;
  line: Line;
  /** The number of the last complete segment on this server's disk. */
  lastWhole: number;
  /** The segments that any repository has. */
  anywhere: readonly Run[];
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
export async function closeGaps(listing: Listing, range: Run, closing: Closing): Promise<Run[]> {
  const { options, line, lastWhole, anywhere, withFetched, removeEmpty, refresh } = closing;
  const { dataDirectory, log } = options;
  const holes = () => holesIn(listing.held(line), range);
  const found = holes();
  const archive = found.length === 0 ? null : archiveOf(options, closing.signal);
  if (!archive) return found;
  const history = inLog(dataDirectory, historyFile(line.timeline));
  if (
    !listing.histories.has(line.timeline) &&
    existsSync(history) &&
    !isReady(dataDirectory, historyFile(line.timeline))
  ) {
    await archive.store(history);
    await refresh();
  }
  const here = clipped(await runsInLog(dataDirectory, line), { first: 0, last: lastWhole });
  const available = joined([...here, ...anywhere]);
  const wanted = holes().flatMap((hole) => clipped(available, hole));
  const tried = firstOf(wanted, closing.maxStored ?? MAX_STORED);
  for (const number of tried) {
    const file = fileOn(line, number);
    const path = inLog(dataDirectory, file);
    const isHere = number <= lastWhole && existsSync(path);
    const store = () => (isHere ? archive.store(path) : withFetched(file, archive.store));
    const fault = await removeEmpty(file).then(store).catch(String);
    if (fault !== null) {
      log.warn({ file, repo: listing.repo, said: fault }, "a gap in the archive was not closed");
      break;
    }
    closing.onStored?.();
  }
  if (tried.length > 0) await refresh();
  const left = holes();
  const stored = tried.filter((number) => clipped(left, { first: number, last: number }).length === 0);
  if (stored.length > 0)
    log.info({ repo: listing.repo, files: stored.map((number) => fileOn(line, number)) }, "missing WAL was archived");
  return stored.length < tried.length ? left : left.flatMap((hole) => holesIn(available, hole));
}

async function runsInLog(dataDirectory: string, line: Line): Promise<Run[]> {
  const files = (await readdir(inLog(dataDirectory, ""))).filter((file) => isOn(line, file));
  return joined(files.map((file) => ({ first: numberOf(file, line), last: numberOf(file, line) })));
}

function firstOf(runs: readonly Run[], count: number): number[] {
  const numbersOf = ({ first, last }: Run) =>
    Array.from({ length: Math.min(count, last - first + 1) }, (_, at) => first + at);
  return runs.slice(0, count).flatMap(numbersOf).slice(0, count);
}
