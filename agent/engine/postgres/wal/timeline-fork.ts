/**
 * Repairs the WAL of a standby that lost its stream while it was switching to another timeline.
 *
 * The WAL receiver requests the new timeline from the start of the segment that contains the fork, although the standby
 * already has everything before the fork under the old timeline's name. PostgreSQL reads each WAL position from the
 * newest timeline that has a file for it. So until that part has been received again, the server cannot be promoted
 * (PANIC: invalid magic number 0000 in WAL segment) or started without a stream. The WAL before a fork is the same on
 * both timelines, so this module copies it.
 *
 * A server also knows a timeline as soon as the history file has arrived, however far its own WAL is from the fork. If
 * it were promoted before its WAL reached the fork, it would write a history whose switch points go backward, and
 * another server's WAL would count as its own. Spec: OPEN-10
 */
import { closeSync, existsSync, fsyncSync, openSync, renameSync } from "node:fs";
import { join } from "node:path";
import type { LogPoint } from "#shared/domain/messages.ts";
import { parseLsn, type TimelineEnd } from "#shared/domain/position.ts";
import { syncDirectory, writeAll } from "#shared/io/write-file.ts";
import { readControlFile } from "../files/control-file.ts";
import { historyFile, newestTimeline, TimelineHistories } from "./history.ts";
import { segmentFile, withPages } from "./pages.ts";
import { bypassTornRecord } from "./torn-record.ts";
import { findEndNear } from "./walk.ts";

/** This suffix hides a history file from the server. Streaming fetches the file again. */
const HIDDEN_SUFFIX = ".unreached";

/** A timeline that the server knows of. */
interface Fork {
  timeline: number;
  /** Where the timeline begins, as a byte position. */
  at: number;
  /** The timeline whose WAL leads to the fork. If several timelines end at that position, it is the oldest of them. */
  parent: number;
  /** The timelines between `parent` and `timeline`, on which nothing was written. */
  between: number[];
}

/**
 * Makes a server's WAL readable up to the fork of the newest timeline that it knows. `known` is a position that its WAL
 * has reached. The server may be running, as a standby that receives nothing. Returns that timeline if its fork is
 * beyond the end of the WAL, and null otherwise. Spec: OPEN-10
 */
export function repairFork(dataDirectory: string, known: LogPoint): { unreached: number } | null {
  const fork = findNewestFork(dataDirectory, known);
  if (!fork || (findEndNear(dataDirectory, fork.timeline, fork.at) ?? 0) >= fork.at) return null;
  const isAtFork = Number(parseLsn(known.lsn)) === fork.at;
  const end = isAtFork ? fork.at : (findEndNear(dataDirectory, fork.parent, fork.at) ?? 0);
  if (end < fork.at) return { unreached: fork.timeline };
  // WAL that continues beyond the fork has diverged. The server will not switch timelines by itself, so nothing is
  // copied.
  if (end === fork.at)
    for (const timeline of [...fork.between, fork.timeline]) copyWalBeforeFork(dataDirectory, fork, timeline);
  return null;
}

/**
 * Like `repairFork`, for a stopped server. It also hides the history files of timelines that fork beyond the end of the
 * WAL, or that do not descend from it. Spec: OPEN-10
 */
export function repairForksWhileStopped(dataDirectory: string): void {
  const known = readControlFilePosition(dataDirectory);
  if (!known) return;
  const directory = join(dataDirectory, "pg_wal");
  const next = () => findForeignTimeline(dataDirectory, known) ?? repairFork(dataDirectory, known)?.unreached;
  for (let timeline = next(); timeline !== undefined; timeline = next()) {
    const path = join(directory, historyFile(timeline));
    renameSync(path, path + HIDDEN_SUFFIX);
    syncDirectory(directory);
  }
  bypassTornRecord(dataDirectory, Number(parseLsn(known.lsn)));
}

/**
 * Returns the newest timeline if it does not descend from this server's WAL. A standby keeps every history file that it
 * finds in its archive, including one from someone's test restore, and would then refuse to start: "requested timeline
 * is not a child of this server's history".
 */
function findForeignTimeline(dataDirectory: string, known: LogPoint): number | undefined {
  const timeline = newestTimeline(dataDirectory);
  if (timeline <= known.timeline) return undefined;
  const ancestor = new TimelineHistories(dataDirectory)
    .ancestors(timeline)
    .find((entry) => entry.timeline === known.timeline);
  return ancestor && parseLsn(known.lsn) <= parseLsn(ancestor.endLsn) ? undefined : timeline;
}

/** Returns the later of the checkpoint and the minimum recovery point in the control file. */
function readControlFilePosition(dataDirectory: string): LogPoint | null {
  const file = readControlFile(dataDirectory);
  if (!file?.minRecovery) return file?.checkpoint ?? null;
  const { checkpoint, minRecovery } = file;
  return parseLsn(minRecovery.lsn) > parseLsn(checkpoint.lsn) ? minRecovery : checkpoint;
}

/**
 * Returns the fork at which the newest known timeline begins. Returns null if the position `known` is already past it,
 * or if that timeline does not descend from the timeline of `known`.
 */
function findNewestFork(dataDirectory: string, known: LogPoint): Fork | null {
  const timeline = newestTimeline(dataDirectory);
  const history = new TimelineHistories(dataDirectory).ancestors(timeline);
  const last = history.at(-1);
  if (!last || !leadsThrough(history, known.timeline, timeline)) return null;
  const at = Number(parseLsn(last.endLsn));
  if (Number(parseLsn(known.lsn)) > at) return null;
  const [parent, ...between] = history
    .filter(({ endLsn }) => Number(parseLsn(endLsn)) === at)
    .map((entry) => entry.timeline);
  return parent === undefined ? null : { timeline, at, parent, between };
}

function leadsThrough(history: readonly TimelineEnd[], known: number, timeline: number): boolean {
  return known === timeline || history.some((entry) => entry.timeline === known);
}

/** Copies the WAL before the fork into the segment of `timeline` that contains the fork, if that segment exists. */
function copyWalBeforeFork(dataDirectory: string, { parent, at }: Fork, timeline: number): void {
  withPages(dataDirectory, parent, (pages) => {
    const { segmentBytes } = pages;
    const begin = at - (at % segmentBytes);
    const path = join(dataDirectory, "pg_wal", segmentFile(timeline, begin / segmentBytes, segmentBytes));
    const bytes = pages.raw(begin, at);
    if (begin === at || bytes.length < at - begin || !existsSync(path)) return null;
    const fd = openSync(path, "r+");
    try {
      writeAll(fd, bytes, 0);
      fsyncSync(fd);
    } finally {
      closeSync(fd);
    }
    return null;
  });
}
