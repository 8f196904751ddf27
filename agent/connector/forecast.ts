/**
 * Counts the open sessions that a switch would cut, using only a small share of the connector's CPU time. Sessions that
 * are still logging in are not counted. Spec: KEEP-6
 */
import { MAX_FORECAST_ENTRIES } from "#shared/domain/wire/limits.ts";
import type { WouldCut } from "#shared/domain/messages.ts";

/** Counting blocks traffic for at most this long at a time. */
const SLICE_MS = 2;
/** Each pause lasts this many times as long as the slice of counting before it. */
const PAUSE_FACTOR = 50;
/** Caps the pause, because on a busy host a slice can take long without using much CPU time. */
const MAX_PAUSE_MS = 1_000;

/** Why a switch would cut one session, or null if no reason is known. */
export type PredictedCut = Omit<WouldCut, "count"> | null;

export class Forecast {
  readonly #predictCuts: () => Iterator<PredictedCut>;
  #latest: WouldCut[] = [];
  #pausedUntilMs = 0;
  /** Set while a count is in progress. */
  #timer: NodeJS.Timeout | null = null;

  /** `predictCuts` iterates over the sessions lazily, so that the work can be spread over several slices. */
  constructor(predictCuts: () => Iterator<PredictedCut>) {
    this.#predictCuts = predictCuts;
  }

  /**
   * Returns the latest complete count, and starts the next one if it is due. With few sessions, the new count finishes
   * at once.
   */
  read(): WouldCut[] {
    if (this.#timer === null && performance.now() >= this.#pausedUntilMs) this.#count(this.#predictCuts(), new Map());
    return this.#latest;
  }

  close(): void {
    if (this.#timer) clearTimeout(this.#timer);
  }

  #count(cuts: Iterator<PredictedCut>, counts: Map<string, WouldCut>): void {
    const sinceMs = performance.now();
    let next = cuts.next();
    for (; !next.done; next = cuts.next()) {
      if (next.value) add(counts, next.value);
      if (performance.now() - sinceMs >= SLICE_MS) break;
    }
    const pauseMs = Math.min(MAX_PAUSE_MS, PAUSE_FACTOR * (performance.now() - sinceMs));
    this.#pausedUntilMs = performance.now() + pauseMs;
    this.#timer = next.done ? null : setTimeout(() => this.#count(cuts, counts), pauseMs).unref();
    if (next.done)
      this.#latest = [...counts.values()].toSorted((a, b) => b.count - a.count).slice(0, MAX_FORECAST_ENTRIES);
  }
}

function add(counts: Map<string, WouldCut>, cut: NonNullable<PredictedCut>): void {
  const key = cut.target === undefined ? cut.reason : `${cut.reason} ${cut.target}`;
  const counted = counts.get(key);
  if (counted) counted.count += 1;
  else counts.set(key, { ...cut, count: 1 });
}
