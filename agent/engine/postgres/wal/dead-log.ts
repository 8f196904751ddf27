/** Finds the end of a dead server's log, and remembers how far it has read while the server stays dead. */
import type { LogPoint } from "#shared/domain/messages.ts";
import { readControlFile } from "../files/control-file.ts";
import { newestTimeline } from "./history.ts";
import { withPages } from "./pages.ts";
import { walkedLsn, walkFrom, walkOn, type WalkedTo } from "./walk.ts";

/** How much log one look reads. That takes some tens of milliseconds, in which the agent does nothing else. */
const LOOK_BYTES = 16 * 1_024 * 1_024;

/** Spec: CHOOSE-10 */
export class DeadLog {
  readonly #dataDirectory: string;
  #walked: { timeline: number; to: WalkedTo } | null = null;

  constructor(dataDirectory: string) {
    this.#dataDirectory = dataDirectory;
  }

  /**
   * Where the log ends now. `known`: a position in it, as near to its end as is known; null for its newest checkpoint.
   * Each look continues where the last one ended, so that it finds what a leftover process has written since. Null
   * until the end is reached, and where the log cannot be read or continues in a newer timeline.
   */
  end(known: LogPoint | null): LogPoint | null {
    try {
      const from = known ?? readControlFile(this.#dataDirectory)?.checkpoint ?? null;
      if (!from || newestTimeline(this.#dataDirectory) > from.timeline) return null;
      if (this.#walked?.timeline !== from.timeline) this.#walked = null;
      return this.#walk(from);
    } catch {
      // The end of a log that cannot be read is unknown.
      return null;
    }
  }

  /** To be called when the server lives again, because its log will end elsewhere. */
  forget(): void {
    this.#walked = null;
  }

  #walk(from: LogPoint): LogPoint | null {
    const { timeline } = from;
    return withPages(this.#dataDirectory, timeline, (pages) => {
      const start = this.#walked?.to ?? walkFrom(pages, from.lsn);
      if (!start) return null;
      const to = walkOn(pages, start, LOOK_BYTES);
      this.#walked = { timeline, to };
      return to.isEnd ? { timeline, lsn: walkedLsn(to) } : null;
    });
  }
}
