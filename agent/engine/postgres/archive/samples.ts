/**
 * Detects gaps in an archive that cannot be listed. `restore_command` can only fetch entire segments, so the primary
 * checks samples: the last segment that a failover may have lost, and the newest segment that counts as archived.
 */
import { existsSync } from "node:fs";
import type { ProblemReport } from "#shared/domain/messages.ts";
import type { Position } from "#shared/domain/position.ts";
import { Deadline } from "../../../os/deadline.ts";
import { problemReport } from "../../engine.ts";
import { historyFile } from "../wal/history.ts";
import type { Archive } from "./command.ts";
import { fileOn, type Line, numberAt } from "./line.ts";
import { inLog, lastDue } from "./status.ts";

/**
 * How long a segment may be missing before it is reported. After a fork, the old primary may be about to fill the gap.
 * Barman delivers a new segment only after its next run, once a minute.
 */
const PATIENCE_MS = { fork: 25_000, newest: 90_000 };
const SAMPLE_EVERY_MS = 60_000;
/**
 * How long a gap is reported. A new base backup makes it harmless, but the agent does not see backups that other tools
 * take. Most sites take one a day.
 */
const REPORT_MS = 26 * 3_600_000;

type Has = NonNullable<Archive["has"]>;

export class ArchiveSamples {
  #timeline = 0;
  #sampled = "";
  #nextSample = new Deadline(0);
  #suspect: { file: string; patience: Deadline } | null = null;
  #missing: { file: string; wallMs: number } | null = null;

  get trouble(): ProblemReport | null {
    if (!this.#missing || Date.now() - this.#missing.wallMs > REPORT_MS) return null;
    return problemReport("archive-lacks-wal", this.#missing.file, [String(this.#missing.wallMs)]);
  }

  async look(has: Has, dataDirectory: string, line: Line & Pick<Position, "lsn">): Promise<void> {
    if (this.#missing && (await has(this.#missing.file))) this.#missing = null;
    if (this.#suspect) {
      const { file, patience } = this.#suspect;
      const isFound = await has(file);
      if (!isFound && patience.isOver) this.#missing = { file, wallMs: Date.now() };
      if (isFound || patience.isOver) this.#suspect = null;
    } else if (this.#timeline !== line.timeline) {
      // The archive is known to be reachable once it returns the timeline's history file.
      if (line.timeline > 1 && !(await has(historyFile(line.timeline)))) return this.#sample(has, dataDirectory, line);
      const file = await lostBeforeFork(has, dataDirectory, line);
      this.#timeline = line.timeline;
      if (file !== null) this.#suspect = { file, patience: new Deadline(PATIENCE_MS.fork) };
    } else await this.#sample(has, dataDirectory, line);
  }

  async #sample(has: Has, dataDirectory: string, line: Line & Pick<Position, "lsn">): Promise<void> {
    const due = lastDue(dataDirectory, line);
    const file = fileOn(line, Math.max(0, due));
    // Segments before the fork may date from a time when archiving was off.
    const isOwn = due >= Math.max(1, numberAt(line.history.at(-1)?.endLsn ?? "0/0", line));
    if (!isOwn || file === this.#sampled || !this.#nextSample.isOver) return;
    [this.#sampled, this.#nextSample] = [file, new Deadline(SAMPLE_EVERY_MS)];
    if (!(await has(file))) this.#suspect = { file, patience: new Deadline(PATIENCE_MS.newest) };
  }
}

/**
 * Returns the last segment of a gap before the fork, or null. The new primary archives the WAL that it still has, and
 * the old primary archived in order, so a gap ends where this server's local WAL begins. If the archive has no earlier
 * segment either, archiving simply started later.
 */
async function lostBeforeFork(has: Has, dataDirectory: string, line: Line): Promise<string | null> {
  let last = numberAt(line.history.at(-1)?.endLsn ?? "0/0", line) - 1;
  while (last > 0 && existsSync(inLog(dataDirectory, fileOn(line, last)))) last -= 1;
  if (last <= 0 || (await has(fileOn(line, last)))) return null;
  for (let back = 1; back < last; back = Math.ceil(back * 1.5))
    if (await has(fileOn(line, last - back))) return fileOn(line, last);
  return null;
}
