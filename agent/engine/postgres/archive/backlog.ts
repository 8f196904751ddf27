/** Finds a primary whose WAL is not archived. `pg_stat_archiver` would miss a command that hangs or does not exist. */
import { readdir, stat } from "node:fs/promises";
import { join } from "node:path";
import type { ProblemReport } from "#shared/domain/messages.ts";
import { utcSecond } from "#shared/domain/utc.ts";
import { problemReport } from "../../engine.ts";

const LOOK_EVERY_MS = 5_000;
/** So that it is a problem within a minute. */
const STUCK_MS = 45_000;
const READY = ".ready";

export class ArchiveBacklog {
  readonly #directory: string;
  #nextLookMs = 0;
  /** The file that the archiver has to copy next, when it came to it, and whether others wait behind it. */
  #next: { file: string; reachedWallMs: number; isBacklog?: boolean } | null = null;
  #trouble: ProblemReport | null = null;

  constructor(dataDirectory: string) {
    this.#directory = join(dataDirectory, "pg_wal", "archive_status");
  }

  /** What the last look has found. Never waits. */
  trouble(isArchiving: boolean): ProblemReport | null {
    if (!isArchiving) return (this.#next = this.#trouble = null);
    if (performance.now() >= this.#nextLookMs) {
      this.#nextLookMs = Infinity;
      void this.#look()
        // The file was archived meanwhile.
        .catch(() => (this.#trouble = null))
        .finally(() => (this.#nextLookMs = performance.now() + LOOK_EVERY_MS));
    }
    return this.#trouble;
  }

  async #look(): Promise<void> {
    const ready = (await readdir(this.#directory)).filter((name) => name.endsWith(READY)).toSorted();
    const [file] = ready;
    if (file === undefined) {
      this.#next = this.#trouble = null;
      return;
    }
    const { mtimeMs } = await stat(join(this.#directory, file));
    // An archiver that works off a backlog has only just come to this file.
    if (this.#next?.file !== file) this.#next = { file, reachedWallMs: this.#next?.isBacklog ? Date.now() : 0 };
    this.#next.isBacklog = ready.length > 1;
    const sinceWallMs = Math.max(mtimeMs, this.#next.reachedWallMs);
    const since = utcSecond(sinceWallMs);
    const detail = `${file.slice(0, -READY.length)} has been waiting since ${since}`;
    this.#trouble = Date.now() - sinceWallMs < STUCK_MS ? null : problemReport("archive-failing", detail);
  }
}
