/**
 * Tracks the timeline history files that `restore_command` finds in the archive. If someone restores a backup and
 * promotes it with archiving on, that server adds a history file there. A member's promotion could reuse its timeline
 * number, because it does not consult the archive (Spec: CHOOSE-8). So every member checks in advance, and the
 * coordinator never assigns a timeline number that a member has found. Spec: OPEN-9
 */
import { TIMELINE_LEEWAY } from "#shared/domain/reign.ts";
import type { TimelineEnd } from "#shared/domain/position.ts";
import { readIfExists } from "#shared/io/read-file.ts";
import { historyFile, parseHistory } from "../wal/history.ts";
import type { Archive } from "./command.ts";
import type { Lineage } from "./lineage.ts";
import { walPath, isDone, isReady, markReady, wakeArchiver } from "./status.ts";

const LAST_REIGNS = 4;

export class ArchivedTimelines {
  /** The highest timeline ever found in the archive. */
  highest = 0;
  /** The highest timeline above the server's own, with a non-empty history, that the last check found. */
  later: { timeline: number; history: TimelineEnd[] } | null = null;
  /** All history files below this timeline have been archived or queued. */
  #completeBelow = 0;

  /**
   * Looks in the archive for the history files of the timelines above `own`, and stops at the first missing one, as a
   * server does. Normally that takes one run of `restore_command`.
   *
   * A timeline number can still be reused if no member has found it yet, or if none has a `restore_command`. Archiving
   * then fails. A promotion at the bootstrap does not consider the archive. Spec: OPEN-9
   */
  async probe({ fetch }: Archive, own: number): Promise<void> {
    let later: typeof this.later = null;
    for (let timeline = own + 1; timeline <= own + TIMELINE_LEEWAY; timeline += 1) {
      const text = (await fetch?.(historyFile(timeline)))?.toString();
      if (text === undefined) break;
      this.highest = Math.max(this.highest, timeline);
      const history = parseHistory(text);
      if (history.length > 0) later = { timeline, history };
    }
    this.later = later;
  }

  /**
   * Makes a primary archive the missing history files below its own timeline, because a restore to the latest timeline
   * stops at the first number without one. Returns whether the work is done.
   *
   * A number that a promotion skipped has an empty history file here. The archive may have a real history for that
   * number, which pgBackRest would overwrite. So nothing is done until the primary's own history file is archived,
   * which shows that the archive is reachable.
   */
  async archiveMissingHistories(
    { fetch }: Archive,
    dataDirectory: string,
    { timeline: own, history }: Omit<Lineage, "segmentBytes">,
  ): Promise<boolean> {
    if (!fetch || this.#completeBelow === own) return true;
    if (isReady(dataDirectory, historyFile(own))) return false;
    const isReachable = own > 2 && (await fetch(historyFile(own))) !== null;
    // The last few primaries may have died before they archived their history files.
    const oldest = history.at(-LAST_REIGNS)?.timeline ?? 1;
    for (let timeline = own - 1; timeline > oldest; timeline -= 1) {
      const file = historyFile(timeline);
      const text = readIfExists(walPath(dataDirectory, file));
      if (text === null) break;
      const isMissing = isReachable
        ? (await fetch(file)) === null
        : text === "" && timeline > this.highest && !isDone(dataDirectory, file);
      if (isMissing && markReady(dataDirectory, file)) wakeArchiver(dataDirectory);
    }
    this.#completeBelow = own;
    return true;
  }
}
