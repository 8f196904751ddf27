/**
 * Tracks the timeline history files that `restore_command` finds in the archive. A restored backup that someone
 * promotes with archiving on adds a history file there, and our promotions do not consult the archive (Spec: CHOOSE-8).
 * So every member checks in advance, and the coordinator never assigns a timeline number that a member has found.
 * Spec: OPEN-9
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

  /** Probes consecutive timeline numbers above `own`, as a server does. Normally that takes one command. */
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
   * stops at the first number without one. A number that was only reserved here may be a real timeline in the archive,
   * and pgBackRest would overwrite its history. So nothing is done until the primary's own history file is archived,
   * which shows that the archive is reachable. Returns whether the work is done.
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
