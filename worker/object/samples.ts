/**
 * Keeps the history for the charts of the status page, because somebody who opens it after an alert wants to see what
 * came before. The last hour is kept in memory, and saved to one row each minute. The last week is a ring buffer of
 * rows.
 */
import type { Sample, Status } from "#shared/protocol/api.ts";
import { buildSample } from "#shared/protocol/sample.ts";

const SAMPLE_INTERVAL_MS = 10_000;
/** One hour of samples. */
const MAX_SAMPLES = 360;
const WEEK_MS = 7 * 86_400_000;
/** Each row of the week summarizes five minutes of samples. */
const SAMPLES_PER_ROW = 30;
/** The hour is saved once a minute, because Cloudflare bills each written row. A restart may lose this many samples. */
const SAMPLES_PER_SAVE = 6;
/** The row that holds the last hour. The week's slots begin at 0. */
const HOUR_SLOT = -1;

export class Samples {
  readonly #sql: SqlStorage;
  /** Runs a change of the storage in a transaction. */
  readonly #write: (change: () => void) => void;
  /** The samples of the last hour, or null until they are loaded from storage. */
  #recent: Sample[] | null = null;
  #count = 0;

  constructor(sql: SqlStorage, write: (change: () => void) => void) {
    this.#sql = sql;
    this.#write = write;
  }

  /** Call this often. It takes a sample when one is due, and saves rows when they are due. */
  observe(wallMs: number, status: () => Status): void {
    const before = this.#load();
    const sinceMs = wallMs - (before.at(-1)?.wallMs ?? -Infinity);
    if (Math.abs(sinceMs) < SAMPLE_INTERVAL_MS) return;
    const sample = buildSample(status());
    // A clock that was set back starts a new series.
    const recent = sinceMs < 0 ? [sample] : [...before.slice(1 - MAX_SAMPLES), sample];
    this.#recent = recent;
    this.#count += 1;
    if (this.#count % SAMPLES_PER_SAVE === 0) this.#store(HOUR_SLOT, recent);
    if (this.#count % SAMPLES_PER_ROW > 0) return;
    const latencyMs = { ...sample.latencyMs };
    for (const [member, ms] of recent.slice(-SAMPLES_PER_ROW).flatMap((each) => Object.entries(each.latencyMs)))
      if (ms !== null) latencyMs[member] = Math.max(ms, latencyMs[member] ?? 0);
    this.#store(Math.floor((sample.wallMs % WEEK_MS) / (SAMPLES_PER_ROW * SAMPLE_INTERVAL_MS)), {
      ...sample,
      latencyMs,
    });
  }

  /** Call this when the dataservice is deleted. */
  clear(): void {
    this.#recent = null;
  }

  /** Returns the samples of the hour before `wallMs`, oldest first. */
  list(wallMs: number): Sample[] {
    return this.#load().filter((sample) => sample.wallMs > wallMs - MAX_SAMPLES * SAMPLE_INTERVAL_MS);
  }

  #load(): Sample[] {
    if (this.#recent) return this.#recent;
    const [row] = this.#sql.exec<{ body: string }>("SELECT body FROM samples WHERE slot = ?", HOUR_SLOT).toArray();
    this.#recent = row ? (JSON.parse(row.body) as Sample[]) : [];
    return this.#recent;
  }

  #store(slot: number, body: Sample | Sample[]): void {
    this.#write(() =>
      this.#sql.exec("INSERT OR REPLACE INTO samples (slot, body) VALUES (?, ?)", slot, JSON.stringify(body)),
    );
  }
}

/** Oldest first. */
export function readWeekSamples(sql: SqlStorage, wallMs: number): Sample[] {
  return sql
    .exec<{ body: string }>("SELECT body FROM samples WHERE slot >= 0")
    .toArray()
    .map(({ body }) => JSON.parse(body) as Sample)
    .filter((sample) => wallMs - WEEK_MS < sample.wallMs && sample.wallMs <= wallMs)
    .toSorted((a, b) => a.wallMs - b.wallMs);
}
