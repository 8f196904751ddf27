/** The history of a server's timelines, from the files in its `pg_wal`. */
import { existsSync, readdirSync, unlinkSync } from "node:fs";
import { join } from "node:path";
import { normalizeLsn, type TimelineEnd } from "#shared/domain/position.ts";
import { readIfExists } from "#shared/io/read-file.ts";
import { syncDirectory } from "#shared/io/write-file.ts";
import { writeDurably } from "../../../os/files.ts";

/** The entries of a history file, oldest first. */
export function parseHistory(text: string): TimelineEnd[] {
  return text.split("\n").flatMap((line) => {
    const match = /^\s*(\d+)\s+([0-9A-Fa-f]+\/[0-9A-Fa-f]+)/.exec(line);
    return match?.[2] ? [{ timeline: Number(match[1]), endLsn: normalizeLsn(match[2]) }] : [];
  });
}

/** A cache of timeline histories. A timeline's history never changes while the server runs. */
export class TimelineHistories {
  readonly #directory: string;
  readonly #known = new Map<number, TimelineEnd[]>();

  constructor(dataDirectory: string) {
    this.#directory = join(dataDirectory, "pg_wal");
  }

  /** Returns the ancestors of `timeline`. The list is empty for timeline 1, and until the history file has arrived. */
  ancestors(timeline: number): TimelineEnd[] {
    if (timeline === 1) return [];
    const known = this.#known.get(timeline);
    if (known) return known;
    const text = readIfExists(join(this.#directory, historyFile(timeline)));
    const history = text === null ? [] : parseHistory(text);
    if (history.length > 0) this.#known.set(timeline, history);
    return history;
  }

  /** Call this after the server was down, because it may have been rewound or cloned. */
  forget(): void {
    this.#known.clear();
  }
}

/**
 * The most timeline numbers that one promotion may skip. Each costs a file write before the promotion, and a
 * coordinator that requests more is faulty.
 */
const MAX_RESERVED = 10_000;

/**
 * Reserves the timeline numbers between the server's own and `below` by writing empty history files, because a
 * promotion takes the first number that has no file. The files stay, because a standby that switches timelines requests
 * every number in between. Throws if the gap is larger than can plausibly have been used. Spec: OPEN-9
 */
export function reserveTimelines(dataDirectory: string, { above, below }: { above: number; below: number }): void {
  const directory = join(dataDirectory, "pg_wal");
  const own = Math.max(above, ...listTimelines(directory).map(({ timeline }) => timeline));
  if (below - own > MAX_RESERVED)
    throw new Error(`timeline ${below} is out of reach for a server that knows of ${own}`);
  for (let timeline = own + 1; timeline < below; timeline += 1)
    writeDurably(join(directory, historyFile(timeline)), "");
}

/**
 * Makes the server archive the empty history files that `reserveTimelines` wrote below its own timeline. A restore to
 * the latest timeline probes one history file after another, and stops at the first gap. Empty files above the newest
 * real timeline are not archived, because the last file that a restore finds must be a real one. Spec: OPEN-9
 */
export function archiveReservedTimelines(dataDirectory: string): void {
  const directory = join(dataDirectory, "pg_wal");
  const newest = newestTimeline(dataDirectory);
  const passed = listTimelines(directory).filter(({ timeline, isReal }) => !isReal && timeline < newest);
  for (const { timeline } of passed) {
    const status = join(directory, "archive_status", historyFile(timeline));
    if (!existsSync(`${status}.done`)) writeDurably(`${status}.ready`, "");
  }
}

/**
 * Deletes the empty history files that `reserveTimelines` wrote above the newest real timeline. They are left over from
 * a promotion that never happened, and would make the next start fail. The server itself never writes an empty history
 * file. Spec: OPEN-9
 */
export function deleteReservedTimelines(dataDirectory: string): void {
  const directory = join(dataDirectory, "pg_wal");
  const known = listTimelines(directory);
  const highest = Math.max(0, ...known.filter(({ isReal }) => isReal).map(({ timeline }) => timeline));
  const leftovers = known.filter(({ timeline, isReal }) => !isReal && timeline > highest);
  for (const { timeline } of leftovers) unlinkSync(join(directory, historyFile(timeline)));
  if (leftovers.length > 0) syncDirectory(directory);
}

/** The newest timeline for which the server has a history; 1 when there is none. */
export function newestTimeline(dataDirectory: string): number {
  const real = listTimelines(join(dataDirectory, "pg_wal")).filter(({ isReal }) => isReal);
  return Math.max(1, ...real.map(({ timeline }) => timeline));
}

function listTimelines(directory: string): { timeline: number; isReal: boolean }[] {
  return readdirSync(directory)
    .filter((name) => /^[0-9A-F]{8}\.history$/.test(name))
    .map((name) => ({
      timeline: Number.parseInt(name, 16),
      isReal: parseHistory(readIfExists(join(directory, name)) ?? "1 0/0").length > 0,
    }));
}

/** The name of a timeline's history file. */
export function historyFile(timeline: number): string {
  return `${timeline.toString(16).toUpperCase().padStart(8, "0")}.history`;
}
