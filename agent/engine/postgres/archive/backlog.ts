/**
 * Detects a primary whose WAL is not being archived, by the age of its `.ready` files. `pg_stat_archiver` would miss an
 * `archive_command` that hangs or does not exist.
 */
import { readdir, stat } from "node:fs/promises";
import { join } from "node:path";
import type { ProblemReport } from "#shared/domain/messages.ts";
import { formatUtcIso } from "#shared/domain/utc.ts";
import { problemReport } from "../../engine.ts";

const CHECK_EVERY_MS = 5_000;
/** Short enough that the problem is reported within a minute. */
const STUCK_MS = 45_000;
const READY = ".ready";

export class ArchiveBacklog {
  readonly #directory: string;
  #nextCheckMs = 0;
  /** The file that the archiver must copy next, when it became the next one, and whether other files wait behind it. */
  #next: { file: string; reachedWallMs: number; isBacklog?: boolean } | null = null;
  #problem: ProblemReport | null = null;

  constructor(dataDirectory: string) {
    this.#directory = join(dataDirectory, "pg_wal", "archive_status");
  }

  /** Returns the result of the last check, and starts a new check in the background if one is due. */
  getProblem(isArchiving: boolean): ProblemReport | null {
    if (!isArchiving) return (this.#next = this.#problem = null);
    if (performance.now() >= this.#nextCheckMs) {
      this.#nextCheckMs = Infinity;
      void this.#check()
        // The check fails if the file was archived in the meantime.
        .catch(() => (this.#problem = null))
        .finally(() => (this.#nextCheckMs = performance.now() + CHECK_EVERY_MS));
    }
    return this.#problem;
  }

  async #check(): Promise<void> {
    const ready = (await readdir(this.#directory)).filter((name) => name.endsWith(READY)).toSorted();
    const [file] = ready;
    if (file === undefined) {
      this.#next = this.#problem = null;
      return;
    }
    const { mtimeMs } = await stat(join(this.#directory, file));
    // If the archiver is working through a backlog, it has only just reached this file. The wait is then counted from
    // now, and not from the file's modification time.
    if (this.#next?.file !== file) this.#next = { file, reachedWallMs: this.#next?.isBacklog ? Date.now() : 0 };
    this.#next.isBacklog = ready.length > 1;
    const sinceWallMs = Math.max(mtimeMs, this.#next.reachedWallMs);
    const since = formatUtcIso(sinceWallMs);
    const detail = `${file.slice(0, -READY.length)} has been waiting since ${since}`;
    this.#problem = Date.now() - sinceWallMs < STUCK_MS ? null : problemReport("archive-failing", detail);
  }
}
