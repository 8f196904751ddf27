/**
 * What the charts of the status page begin with: somebody who opens it after an alert wants to see the time before.
 * The last hour is kept in memory, and the last week in a ring of rows.
 */
import type { Sample, Status } from "#shared/protocol/api.ts";
import { sampleOf } from "#shared/protocol/sample.ts";

const EVERY_MS = 10_000;
/** Those of an hour. */
const MAX_SAMPLES = 360;
const WEEK_MS = 7 * 86_400_000;
/** Those of five minutes. */
const PER_ROW = 30;

export class Samples {
  #taken: Sample[] = [];
  #unstored = 0;

  /** To be called often: takes a sample when one is due. Returns one for the week, with the worst lags of its time, when that is due. */
  observe(wallMs: number, status: () => Status): Sample | null {
    const sinceMs = wallMs - (this.#taken.at(-1)?.wallMs ?? -Infinity);
    if (Math.abs(sinceMs) < EVERY_MS) return null;
    // A clock that was set back starts a new series.
    if (sinceMs < 0) this.#taken = [];
    const sample = sampleOf(status());
    this.#taken = [...this.#taken.slice(1 - MAX_SAMPLES), sample];
    this.#unstored = (this.#unstored + 1) % PER_ROW;
    if (this.#unstored > 0) return null;
    const latencyMs = { ...sample.latencyMs };
    for (const [member, ms] of this.#taken.slice(-PER_ROW).flatMap((each) => Object.entries(each.latencyMs)))
      if (ms !== null) latencyMs[member] = Math.max(ms, latencyMs[member] ?? 0);
    return { ...sample, latencyMs };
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

export function storeSample(sql: SqlStorage, sample: Sample): void {
  const slot = Math.floor((sample.wallMs % WEEK_MS) / (PER_ROW * EVERY_MS));
  sql.exec("INSERT OR REPLACE INTO samples (slot, body) VALUES (?, ?)", slot, JSON.stringify(sample));
}

/** Oldest first. */
export function samplesOfWeek(sql: SqlStorage, wallMs: number): Sample[] {
  return sql
    .exec<{ body: string }>("SELECT body FROM samples")
    .toArray()
    .map(({ body }) => JSON.parse(body) as Sample)
    .filter((sample) => wallMs - WEEK_MS < sample.wallMs && sample.wallMs <= wallMs)
    .toSorted((a, b) => a.wallMs - b.wallMs);
}
