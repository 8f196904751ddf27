/** Counts the open sessions that a switch would cut, in a small share of the connector's time. Spec: KEEP-6 */
import { MAX_FORECAST, type WouldCut } from "#shared/domain/cut-forecast.ts";

/** Sessions wait for so long at most while others are counted. */
const SLICE_MS = 2;
/** A pause is so many times as long as the counting before it. */
const PAUSE_FACTOR = 50;
/** On a busy host a slice can take long without having used the processor. */
const MAX_PAUSE_MS = 1_000;

/** Why a switch would cut one session; null if nothing of the kind is known. */
export type Fate = Omit<WouldCut, "count"> | null;

export class Forecast {
  readonly #fates: () => Iterator<Fate>;
  #latest: WouldCut[] = [];
  #restsUntilMs = 0;
  /** While a count is under way. */
  #timer: NodeJS.Timeout | null = null;

  /** `fates` goes through the sessions, and looks at each only when its turn comes. */
  constructor(fates: () => Iterator<Fate>) {
    this.#fates = fates;
  }

  /** The latest whole count. Begins the next one if that is due; of a few sessions it is done at once. */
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
