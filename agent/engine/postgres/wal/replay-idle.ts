/**
 * Detects a standby that has replayed all WAL on its disk, by reading that WAL.
 *
 * Usually the startup process shows this by sleeping before it retries its WAL sources. But it sleeps only for the
 * remainder of `wal_retrieve_retry_interval`. If `restore_command` takes longer than that, as it does with object
 * storage, it never sleeps.
 */
import { readdirSync } from "node:fs";
import { join } from "node:path";
import { parseLsn } from "#shared/domain/position.ts";
import type { LogFacts, LogPoint } from "./end-of-log.ts";
import { withPages } from "./pages.ts";
import { parseSegment } from "./segments.ts";
import { walkedLsn, findWalkStart, walkRecords } from "./walk.ts";

/** Measures how long a standby's replay has been idle at the end of its WAL. Spec: FREEZE-2 */
export class ReplayIdleTimer {
  readonly #dataDirectory: string;
  #last: { lsn: string | null; sinceMs: number } | null = null;

  constructor(dataDirectory: string) {
    this.#dataDirectory = dataDirectory;
  }

  /**
   * Returns how long replay has been at the end of the WAL on disk, or null if it is not there or that is unknown.
   * Files are read only when two consecutive probes find the same position.
   */
  update({ replayed, identified, controlTimeline }: LogFacts, nowMs = performance.now()): number | null {
    if (replayed === null || this.#last?.lsn !== replayed) {
      this.#last = { lsn: replayed, sinceMs: nowMs };
      return null;
    }
    const timeline = identified?.timeline ?? controlTimeline;
    return endsAt(this.#dataDirectory, { timeline, lsn: replayed }) ? nowMs - this.#last.sinceMs : null;
  }

  /** Call this when the server streams, is promoted, or has stopped. */
  forget(): void {
    this.#last = null;
  }
}

/**
 * Whether a complete record ends at this point, and neither another record nor a segment of a later timeline follows.
 */
function endsAt(dataDirectory: string, { timeline, lsn }: LogPoint): boolean {
  try {
    const files = readdirSync(join(dataDirectory, "pg_wal"));
    if (files.some((file) => (parseSegment(file, 1)?.timeline ?? 0) > timeline)) return false;
    const isEnd = withPages(dataDirectory, timeline, (pages) => {
      const start = findWalkStart(pages, lsn);
      if (!start) return false;
      // The limit stops the scan at the first record after the point.
      const end = walkRecords(pages, start, Number(parseLsn(lsn)) - start.end + 1);
      return end.isEnd && walkedLsn(end) === lsn;
    });
    return isEnd ?? false;
  } catch {
    return false;
  }
}
