/** Finds the end of a dead server's WAL, and remembers how far it has read for as long as the server stays down. */
import type { LogPoint } from "#shared/domain/messages.ts";
import { readControlFile } from "../files/control-file.ts";
import { newestTimeline } from "./history.ts";
import { withPages } from "./pages.ts";
import { walkedLsn, findWalkStart, walkRecords, type WalkPosition } from "./walk.ts";

/** How much WAL one call reads. That blocks the agent for some tens of milliseconds. */
const SCAN_BYTES = 16 * 1_024 * 1_024;

/** Scans the WAL files incrementally for their end. Spec: CHOOSE-10 */
export class WalEndScanner {
  readonly #dataDirectory: string;
  #walked: { timeline: number; to: WalkPosition } | null = null;

  constructor(dataDirectory: string) {
    this.#dataDirectory = dataDirectory;
  }

  /**
   * Returns the current end of the WAL. `known` is the latest position known to be in it, or null to start at the
   * latest checkpoint. Each call continues where the previous one stopped, so it also finds what a leftover process has
   * written since. Returns null until the end is reached, and if the WAL is unreadable or continues on a newer
   * timeline.
   */
  findEnd(known: LogPoint | null): LogPoint | null {
    try {
      const from = known ?? readControlFile(this.#dataDirectory)?.checkpoint ?? null;
      if (!from || newestTimeline(this.#dataDirectory) > from.timeline) return null;
      if (this.#walked?.timeline !== from.timeline) this.#walked = null;
      return this.#walk(from);
    } catch {
      // If the WAL cannot be read, its end is unknown.
      return null;
    }
  }

  /** Call this when the server is running again, because its WAL will then end elsewhere. */
  forget(): void {
    this.#walked = null;
  }

  #walk(from: LogPoint): LogPoint | null {
    const { timeline } = from;
    return withPages(this.#dataDirectory, timeline, (pages) => {
      const start = this.#walked?.to ?? findWalkStart(pages, from.lsn);
      if (!start) return null;
      const to = walkRecords(pages, start, SCAN_BYTES);
      this.#walked = { timeline, to };
      return to.isEnd ? { timeline, lsn: walkedLsn(to) } : null;
    });
  }
}
