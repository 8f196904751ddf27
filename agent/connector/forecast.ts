/**
 * Counts the open sessions that a switch would cut, using only a small share of the connector's CPU time. Spec: KEEP-6
 */
import { MAX_FORECAST, type WouldCut } from "#shared/domain/cut-forecast.ts";

/** Counting blocks traffic for at most this long at a time. */
const SLICE_MS = 2;
/** Each pause lasts this many times as long as the slice of counting before it. */
const PAUSE_FACTOR = 50;
/** Caps the pause, because on a busy host a slice can take long without using much CPU time. */
const MAX_PAUSE_MS = 1_000;

/** Why a switch would cut one session, or null if no reason is known. */
export type Fate = Omit<WouldCut, "count"> | null;

export class Forecast {
  readonly #fates: () => Iterator<Fate>;
  #latest: WouldCut[] = [];
  #restsUntilMs = 0;
  /** Set while a count is in progress. */
  #timer: NodeJS.Timeout | null = null;

  /** `predictCuts` iterates over the sessions lazily, so that the work can be spread over several slices. */
  constructor(fates: () => Iterator<Fate>) {
    this.#fates = fates;
  }

  /**
   * Returns the latest complete count, and starts the next one if it is due. With few sessions, the new count finishes
   * at once.
   */
  read(): WouldCut[] {
    if (this.#timer === null && performance.now() >= this.#restsUntilMs) this.#count(this.#fates(), new Map());
    return this.#latest;
  }

  close(): void {
    if (this.#timer) clearTimeout(this.#timer);
  }

  #count(fates: Iterator<Fate>, counts: Map<string, WouldCut>): void {
    const sinceMs = performance.now();
    let next = fates.next();
    for (; !next.done; next = fates.next()) {
      if (next.value) add(counts, next.value);
      if (performance.now() - sinceMs >= SLICE_MS) break;
    }
    const pauseMs = Math.min(MAX_PAUSE_MS, PAUSE_FACTOR * (performance.now() - sinceMs));
    this.#restsUntilMs = performance.now() + pauseMs;
    this.#timer = next.done ? null : setTimeout(() => this.#count(fates, counts), pauseMs).unref();
    if (next.done) this.#latest = [...counts.values()].toSorted((a, b) => b.count - a.count).slice(0, MAX_FORECAST);
  }
}

function add(counts: Map<string, WouldCut>, fate: NonNullable<Fate>): void {
  const key = fate.target === undefined ? fate.reason : `${fate.reason} ${fate.target}`;
  const counted = counts.get(key);
  if (counted) counted.count += 1;
  else counts.set(key, { ...fate, count: 1 });
}
