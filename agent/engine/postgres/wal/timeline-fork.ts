/**
 * Fixes the log of a standby that was cut off from its stream while it changed to another timeline.
 *
 * Its receiver asks for the new timeline from the beginning of the segment that holds the fork, although the standby
 * has everything before the fork, under the old timeline's name. PostgreSQL reads each position of the log from the newest
 * timeline that has a file for it. So until that part has come again, the server cannot be promoted (PANIC: invalid
 * magic number 0000 in WAL segment) and cannot be started without a stream. What is before a fork is the same on both
 * timelines, so it is copied.
 *
 * Also, a server knows of a timeline as soon as its history has come, however far its own log is from the fork. If it
 * were promoted before its log reaches the fork, it would write a history whose forks go backwards, and another
 * server's log would count as its own.
 */
import { closeSync, existsSync, fsyncSync, openSync, renameSync } from "node:fs";
import { join } from "node:path";
import type { LogPoint } from "#shared/domain/messages.ts";
import { lsnBytes, type TimelineEnd } from "#shared/domain/position.ts";
import { syncDirectory, writeAll } from "#shared/io/write-file.ts";
import { readControlFile } from "../files/control-file.ts";
import { historyFile, newestTimeline, TimelineHistories } from "./history.ts";
import { segmentFile, withPages } from "./pages.ts";
import { bypassTornRecord } from "./torn-record.ts";
import { endNear } from "./walk.ts";

/** Hides a history file from the server. The stream brings the file again. */
const SET_ASIDE = ".unreached";

/** A timeline that the server knows of. */
interface Fork {
  timeline: number;
  /** Where it begins, in bytes. */
  at: number;
  /** The timeline whose log leads there: the oldest of those that end there. */
  parent: number;
  /** The timelines between the two, in which nothing was written. */
  between: number[];
}

/**
 * Makes a server's log readable up to the fork of the newest timeline that it knows of. `known`: a position that its
 * log has reached. The server may run, as a standby that receives nothing. Returns that timeline when its fork is
 * beyond the log's end; else null.
 * Spec: OPEN-10
 */
export function repairFork(dataDirectory: string, known: LogPoint): { unreached: number } | null {
  const fork = newestFork(dataDirectory, known);
  if (!fork || (endNear(dataDirectory, fork.timeline, fork.at) ?? 0) >= fork.at) return null;
  const isThere = Number(lsnBytes(known.lsn)) === fork.at;
  const end = isThere ? fork.at : (endNear(dataDirectory, fork.parent, fork.at) ?? 0);
  if (end < fork.at) return { unreached: fork.timeline };
  // A log that continues beyond the fork has diverged. The server will not change timelines by itself, so nothing is
  // copied.
  if (end === fork.at) for (const timeline of [...fork.between, fork.timeline]) complete(dataDirectory, fork, timeline);
  return null;
}

/**
 * The same for a server that is down. It also hides the histories of timelines whose forks are beyond the log's end,
 * and of those that do not continue the log.
 * Spec: OPEN-10
 */
export function repairForksAtRest(dataDirectory: string): void {
  const known = reachedAtRest(dataDirectory);
  if (!known) return;
  const directory = join(dataDirectory, "pg_wal");
  const next = () => foreignTimeline(dataDirectory, known) ?? repairFork(dataDirectory, known)?.unreached;
  for (let timeline = next(); timeline !== undefined; timeline = next()) {
    const path = join(directory, historyFile(timeline));
    renameSync(path, path + SET_ASIDE);
    syncDirectory(directory);
  }
  bypassTornRecord(dataDirectory, Number(lsnBytes(known.lsn)));
}

/**
 * A standby keeps each history that it finds in its archive, also that of somebody's test restore. It would refuse to start
 * with it: "requested timeline is not a child of this server's history".
 */
function foreignTimeline(dataDirectory: string, known: LogPoint): number | undefined {
  const timeline = newestTimeline(dataDirectory);
  if (timeline <= known.timeline) return undefined;
  const left = new TimelineHistories(dataDirectory).before(timeline).find((entry) => entry.timeline === known.timeline);
  return left && lsnBytes(known.lsn) <= lsnBytes(left.endLsn) ? undefined : timeline;
}

/** The later of the two positions in the control file. */
function reachedAtRest(dataDirectory: string): LogPoint | null {
  const file = readControlFile(dataDirectory);
  if (!file?.minRecovery) return file?.checkpoint ?? null;
  const { checkpoint, minRecovery } = file;
  return lsnBytes(minRecovery.lsn) > lsnBytes(checkpoint.lsn) ? minRecovery : checkpoint;
}

/** Null when the log is already beyond the fork, and when the newest timeline does not descend from the log's. */
function newestFork(dataDirectory: string, known: LogPoint): Fork | null {
  const timeline = newestTimeline(dataDirectory);
  const history = new TimelineHistories(dataDirectory).before(timeline);
  const last = history.at(-1);
  if (!last || !leadsThrough(history, known.timeline, timeline)) return null;
  const at = Number(lsnBytes(last.endLsn));
  if (Number(lsnBytes(known.lsn)) > at) return null;
  const [parent, ...between] = history
    .filter(({ endLsn }) => Number(lsnBytes(endLsn)) === at)
    .map((entry) => entry.timeline);
  return parent === undefined ? null : { timeline, at, parent, between };
}

function leadsThrough(history: readonly TimelineEnd[], known: number, timeline: number): boolean {
  return known === timeline || history.some((entry) => entry.timeline === known);
}

/** Copies what is before the fork into the segment of `timeline` that holds the fork, if that segment exists. */
function complete(dataDirectory: string, { parent, at }: Fork, timeline: number): void {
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
