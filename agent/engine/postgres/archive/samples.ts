/**
 * Detects gaps in an archive that cannot be listed. `restore_command` can only fetch entire segments, so the primary
 * checks samples: the last segment that a failover may have lost, and the newest segment that counts as archived. A
 * replica that was not the primary does not close such a gap. Spec: SLOT-2
 */
import { existsSync } from "node:fs";
import type { ProblemReport } from "#shared/domain/messages.ts";
import type { Position } from "#shared/domain/position.ts";
import { Deadline } from "../../../os/deadline.ts";
import { problemReport } from "../../engine.ts";
import { historyFile } from "../wal/history.ts";
import type { Archive } from "./command.ts";
import { segmentFileOnLineage, type Lineage, segmentNumberAt } from "./lineage.ts";
import { walPath, findLastArchivedSegment } from "./status.ts";

/**
 * How long a segment may be missing before it is reported. After a fork, the old primary may be about to fill the gap.
 * Barman delivers a new segment only after its next run, once a minute.
 */
const GRACE_MS = { fork: 25_000, newest: 90_000 };
const SAMPLE_EVERY_MS = 60_000;
/**
 * How long a gap is reported. A new base backup makes it harmless, but the agent does not see backups that other tools
 * take. Most sites take one a day.
 */
const REPORT_DURATION_MS = 26 * 3_600_000;

type ArchiveLookup = NonNullable<Archive["has"]>;

export class ArchiveSamples {
  #timeline = 0;
  #sampled = "";
  #nextSample = new Deadline(0);
  #suspect: { file: string; grace: Deadline } | null = null;
  #missing: { file: string; wallMs: number } | null = null;

  get problem(): ProblemReport | null {
    if (!this.#missing || Date.now() - this.#missing.wallMs > REPORT_DURATION_MS) return null;
    return problemReport("archive-lacks-wal", this.#missing.file, [String(this.#missing.wallMs)]);
  }

  async check(has: ArchiveLookup, dataDirectory: string, lineage: Lineage & Pick<Position, "lsn">): Promise<void> {
    if (this.#missing && (await has(this.#missing.file))) this.#missing = null;
    if (this.#suspect) {
      const { file, grace } = this.#suspect;
      const isFound = await has(file);
      if (!isFound && grace.isExpired) this.#missing = { file, wallMs: Date.now() };
      if (isFound || grace.isExpired) this.#suspect = null;
    } else if (this.#timeline !== lineage.timeline) {
      // The archive is known to be reachable once it returns the timeline's history file.
      if (lineage.timeline > 1 && !(await has(historyFile(lineage.timeline))))
        return this.#sample(has, dataDirectory, lineage);
      const file = await findLostBeforeFork(has, dataDirectory, lineage);
      this.#timeline = lineage.timeline;
      if (file !== null) this.#suspect = { file, grace: new Deadline(GRACE_MS.fork) };
    } else await this.#sample(has, dataDirectory, lineage);
  }

  async #sample(has: ArchiveLookup, dataDirectory: string, lineage: Lineage & Pick<Position, "lsn">): Promise<void> {
    const due = findLastArchivedSegment(dataDirectory, lineage);
    const file = segmentFileOnLineage(lineage, Math.max(0, due));
    // Only segments of the current timeline are sampled. Those before the fork may date from a time when archiving was
    // off.
    const isOwn = due >= Math.max(1, segmentNumberAt(lineage.history.at(-1)?.endLsn ?? "0/0", lineage));
    if (!isOwn || file === this.#sampled || !this.#nextSample.isExpired) return;
    [this.#sampled, this.#nextSample] = [file, new Deadline(SAMPLE_EVERY_MS)];
    if (!(await has(file))) this.#suspect = { file, grace: new Deadline(GRACE_MS.newest) };
  }
}

/**
 * Looks for a gap in the archive before the last timeline fork, and returns its last segment, or null. The new primary
 * archives the WAL that it still has, and the old primary archived in order. So a gap can only end where this server's
 * local WAL begins. If the archive has no earlier segment either, there is no gap: archiving simply started later.
 */
async function findLostBeforeFork(has: ArchiveLookup, dataDirectory: string, lineage: Lineage): Promise<string | null> {
  let last = segmentNumberAt(lineage.history.at(-1)?.endLsn ?? "0/0", lineage) - 1;
  while (last > 0 && existsSync(walPath(dataDirectory, segmentFileOnLineage(lineage, last)))) last -= 1;
  if (last <= 0 || (await has(segmentFileOnLineage(lineage, last)))) return null;
  for (let back = 1; back < last; back = Math.ceil(back * 1.5))
    if (await has(segmentFileOnLineage(lineage, last - back))) return segmentFileOnLineage(lineage, last);
  return null;
}
