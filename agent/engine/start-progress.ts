/** The progress of a server that starts. How long a crash recovery takes depends on the data and the disk, so no fixed time fits. */
import type { Observation } from "./engine.ts";
import { awakeMs } from "../os/standstill.ts";

/** A start counts as making progress while it moves so much in this time. Less can be the messages of a server that only waits. */
const PROGRESS = { bytes: 262_144, withinMs: 30_000 };

export class StartProgress {
  readonly #bytesMoved: (observation: Observation) => number | null;
  #start: { beganMs: number; bytes: number; movedMs: number } | null = null;

  /** `bytesMoved`: how much the processes of a server that does not answer have read and written; null unless it is starting. */
  constructor(bytesMoved: (observation: Observation) => number | null) {
    this.#bytesMoved = bytesMoved;
  }

  /** Adds `start` to the observation of a start that makes progress. Spec: RECOVER-4 */
  after(observation: Observation): Observation {
    const { state } = observation.report;
    const bytes = state === "starting" || state === "unresponsive" ? this.#bytesMoved(observation) : null;
    if (bytes === null) {
      this.#start = null;
      return observation;
    }
    const nowMs = awakeMs();
    const start = (this.#start ??= { beganMs: nowMs, bytes, movedMs: -Infinity });
    // The sum falls when a process ends.
    start.bytes = Math.min(start.bytes, bytes);
    if (bytes - start.bytes >= PROGRESS.bytes) Object.assign(start, { bytes, movedMs: nowMs });
    if (nowMs - start.movedMs >= PROGRESS.withinMs) return observation;
    const health = { ...observation.health, start: { forMs: Math.round(nowMs - start.beganMs), bytes } };
    return { ...observation, health };
  }
}
