/**
 * Unblocks a standby whose WAL ends with a torn record: the first part of a record that its new primary has discarded.
 *
 * If that record fills the rest of a segment, the standby requests the next segment of the new timeline. It then
 * replays nothing until the primary has written that far, which may be never, and a restart alone does not help. So the
 * agent creates the new timeline's first segment the way a promotion does, as a copy of the old one up to the fork.
 * After a restart the standby reads that segment, and requests the WAL after the fork. Spec: CHOOSE-9
 */
import { existsSync } from "node:fs";
import { join } from "node:path";
import { parseLsn } from "#shared/domain/position.ts";
import { Deadline } from "../../../os/deadline.ts";
import { writeDurably } from "../../../os/files.ts";
import { newestTimeline, TimelineHistories } from "./history.ts";
import { segmentFile, withPages } from "./pages.ts";
import { findEndNear } from "./walk.ts";

const CHECK_EVERY_MS = 2_000;
const RESTART_EVERY_MS = 60_000;

interface TornFork {
  /** The timeline that ends with the torn record. */
  parent: number;
  /** The byte position at which both the torn record and the next timeline begin. */
  at: number;
  /** The missing segment of the next timeline. */
  path: string;
}

/** Returns the first fork at a torn record from the position `fromBytes` on, or null if there is none. */
function findTornFork(dataDirectory: string, fromBytes: number): TornFork | null {
  const newest = newestTimeline(dataDirectory);
  const history = new TimelineHistories(dataDirectory).ancestors(newest);
  for (const [index, { timeline: parent, endLsn }] of history.entries()) {
    const [at, next] = [Number(parseLsn(endLsn)), history[index + 1]?.timeline ?? newest];
    if (at < fromBytes) continue;
    const found = withPages(dataDirectory, parent, (pages) => {
      const { segmentBytes, pageBytes } = pages;
      const number = Math.floor(at / segmentBytes);
      const path = join(dataDirectory, "pg_wal", segmentFile(next, number, segmentBytes));
      const isFilled = pages.page((number + 1) * segmentBytes - pageBytes) !== null;
      return isFilled && !existsSync(path) ? { parent, at, path } : null;
    });
    // WAL that continues with a complete record has diverged, and must be saved by a rebuild.
    if (found && findEndNear(dataDirectory, parent, at) === at) return found;
  }
  return null;
}

/** Creates the missing segment. The server must be down. No existing file is changed. */
export function bypassTornRecord(dataDirectory: string, fromBytes: number): void {
  const fork = findTornFork(dataDirectory, fromBytes);
  if (fork === null) return;
  withPages(dataDirectory, fork.parent, (pages) => {
    const before = pages.raw(fork.at - (fork.at % pages.segmentBytes), fork.at);
    writeDurably(fork.path, Buffer.concat([before], pages.segmentBytes));
  });
}

/** Notices that a running standby waits for the rest of a torn record. */
export class TornRecordDetector {
  #lastApplied = 0;
  #cooldown = new Deadline(0);

  /**
   * Returns true if two checks in a row find the replay at the same torn record. It then returns false for
   * `RESTART_EVERY_MS`, to limit the restarts.
   */
  isRestartDue(dataDirectory: string, applied: number | null): boolean {
    if (applied === null || !this.#cooldown.isExpired) return false;
    const isStalled = applied === this.#lastApplied;
    this.#lastApplied = applied;
    this.#cooldown = new Deadline(CHECK_EVERY_MS);
    if (!isStalled || findTornFork(dataDirectory, applied)?.at !== applied) return false;
    this.#cooldown = new Deadline(RESTART_EVERY_MS);
    return true;
  }
}
