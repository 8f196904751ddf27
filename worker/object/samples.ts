/**
 * What the charts of the status page begin with: somebody who opens it after an alert wants to see the time before.
 * Kept in memory only, so a coordinator that was restarted begins again.
 */
import type { Sample, Status } from "#shared/protocol/api.ts";
import { sampleOf } from "#shared/protocol/sample.ts";

const EVERY_MS = 10_000;
/** Those of an hour. */
const MAX_SAMPLES = 360;

export class Samples {
  #taken: Sample[] = [];

  /** To be called often: takes a sample when one is due. */
  observe(wallMs: number, status: () => Status): void {
    const sinceMs = wallMs - (this.#taken.at(-1)?.wallMs ?? -Infinity);
    if (Math.abs(sinceMs) < EVERY_MS) return;
    // A clock that was set back starts a new series.
    if (sinceMs < 0) this.#taken = [];
    this.#taken = [...this.#taken.slice(1 - MAX_SAMPLES), sampleOf(status())];
  }

  /** To be called when the dataservice is deleted. */
  clear(): void {
    this.#taken = [];
  }

  /** Oldest first. */
  list(): Sample[] {
    return this.#taken;
  }
}
