/**
 * Tracks the progress of a starting server. The duration of crash recovery depends on the data and the disk, so no
 * fixed timeout fits.
 */
import type { Observation } from "./engine.ts";
import { awakeMs } from "../os/awake-clock.ts";

/**
 * A start is making progress while it reads and writes this many bytes within this time. Less could be the log messages
 * of a server that is only waiting.
 */
const PROGRESS = { bytes: 262_144, withinMs: 30_000 };

export class StartProgress {
  readonly #bytesMoved: (observation: Observation) => number | null;
  #start: { beganMs: number; bytes: number; movedMs: number } | null = null;

  /**
   * `bytesMoved` returns how many bytes the processes of a starting server have read and written. It returns null if
   * the server is not starting.
   */
  constructor(bytesMoved: (observation: Observation) => number | null) {
    this.#bytesMoved = bytesMoved;
  }

  /** Adds `start` to the observation if the server is starting and making progress. Spec: RECOVER-4 */
  annotate(observation: Observation): Observation {
    const { state } = observation.report;
    const bytes = state === "starting" || state === "unresponsive" ? this.#bytesMoved(observation) : null;
    if (bytes === null) {
      this.#start = null;
      return observation;
    }
    const nowMs = awakeMs();
    const start = (this.#start ??= { beganMs: nowMs, bytes, movedMs: -Infinity });
    // The sum drops when a process exits.
    start.bytes = Math.min(start.bytes, bytes);
    if (bytes - start.bytes >= PROGRESS.bytes) Object.assign(start, { bytes, movedMs: nowMs });
    if (nowMs - start.movedMs >= PROGRESS.withinMs) return observation;
    const health = { ...observation.health, start: { forMs: Math.round(nowMs - start.beganMs), bytes } };
    return { ...observation, health };
  }
}
