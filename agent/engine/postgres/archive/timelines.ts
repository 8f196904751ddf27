/**
 * The timeline histories in the archive, as `restore_command` finds them. A restore that somebody has promoted with
 * archiving on puts one there, and a promotion does not ask the archive (Spec: CHOOSE-8). So every member asks beforehand,
 * and the coordinator gives out no number that one has found. Spec: OPEN-9
 */
import { TIMELINE_LEEWAY } from "#shared/domain/reign.ts";
import type { TimelineEnd } from "#shared/domain/position.ts";
import { readIfExists } from "#shared/io/read-file.ts";
import { historyFile, parseHistory } from "../wal/history.ts";
import type { Archive } from "./command.ts";
import type { Line } from "./line.ts";
import { inLog, isDone, isReady, markReady, wakeArchiver } from "./status.ts";

const LAST_REIGNS = 4;

export class ArchivedTimelines {
  /** The highest that was ever found. */
  highest = 0;
  /** The highest with entries that the last look has found above the server's own. */
  later: { timeline: number; history: TimelineEnd[] } | null = null;
  /** The timeline below which the archive has been given all histories. */
  #completeBelow = 0;

  /** Asks for one number after the other from `own` on, as a server does. At rest that is one command. */
  async look({ fetch }: Archive, own: number): Promise<void> {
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
   * Has a primary archive the histories below its own that the archive lacks: a restore of the latest timeline stops at
   * the first number without one. A number that was only reserved here may be a real timeline there, and pgBackRest would
   * overwrite its history. So this waits until the archive has taken the primary's own, and is known to answer.
   * Returns whether it is done.
   */
  async complete(
    { fetch }: Archive,
    dataDirectory: string,
    { timeline: own, history }: Omit<Line, "segmentBytes">,
  ): Promise<boolean> {
    if (!fetch || this.#completeBelow === own) return true;
    if (isReady(dataDirectory, historyFile(own))) return false;
    const isAnswering = own > 2 && (await fetch(historyFile(own))) !== null;
    // The last primaries may have died before they came to it.
    const oldest = history.at(-LAST_REIGNS)?.timeline ?? 1;
    for (let timeline = own - 1; timeline > oldest; timeline -= 1) {
      const file = historyFile(timeline);
      const text = readIfExists(inLog(dataDirectory, file));
      if (text === null) break;
      const isLacking = isAnswering
        ? (await fetch(file)) === null
        : text === "" && timeline > this.highest && !isDone(dataDirectory, file);
      if (isLacking && markReady(dataDirectory, file)) wakeArchiver(dataDirectory);
    }
    this.#completeBelow = own;
    return true;
  }
}
