/**
 * Finds a standby that has replayed all WAL on its disk, by reading that WAL.
 *
 * Usually the startup process shows it, by pausing before it tries its sources again. But it pauses only for what is left of
 * `wal_retrieve_retry_interval`. With a `restore_command` that takes longer, as object storage does, it never pauses.
 */
import { readdirSync } from "node:fs";
import { join } from "node:path";
import { lsnBytes } from "#shared/domain/position.ts";
import type { LogFacts, LogPoint } from "./end-of-log.ts";
import { withPages } from "./pages.ts";
import { parseSegment } from "./segments.ts";
import { walkedLsn, walkFrom, walkOn } from "./walk.ts";

/** Spec: FREEZE-2 */
export class ReplayRest {
  readonly #dataDirectory: string;
  #last: { lsn: string | null; sinceMs: number } | null = null;

  constructor(dataDirectory: string) {
    this.#dataDirectory = dataDirectory;
  }

  /**
   * For how long the replay has been at the end of the WAL on disk; null if it is not, or that is unknown. Files are read only
   * when two probes in a row find the same position.
   */
  after({ replayed, identified, controlTimeline }: LogFacts, nowMs = performance.now()): number | null {
    if (replayed === null || this.#last?.lsn !== replayed) {
      this.#last = { lsn: replayed, sinceMs: nowMs };
      return null;
    }
    const timeline = identified?.timeline ?? controlTimeline;
    return endsAt(this.#dataDirectory, { timeline, lsn: replayed }) ? nowMs - this.#last.sinceMs : null;
  }

  /** To be called when the server streams, is promoted, or has ended. */
  forget(): void {
    this.#last = null;
  }
}

/** Whether a whole record ends at this point, and neither a record nor a segment of a later timeline follows. */
function endsAt(dataDirectory: string, { timeline, lsn }: LogPoint): boolean {
  try {
    const files = readdirSync(join(dataDirectory, "pg_wal"));
    if (files.some((file) => (parseSegment(file, 1)?.timeline ?? 0) > timeline)) return false;
    const isEnd = withPages(dataDirectory, timeline, (pages) => {
      const start = walkFrom(pages, lsn);
      if (!start) return false;
      // The walk stops early at the first record behind the point.
      const end = walkOn(pages, start, Number(lsnBytes(lsn)) - start.end + 1);
      return end.isEnd && walkedLsn(end) === lsn;
    });
    return isEnd ?? false;
  } catch {
    return false;
  }
}
