/**
 * How many waiting clients are let in after one that its server has answered.
 *
 * A server that has just opened answers a few clients at once, but a whole crowd only late. A distant server answers everybody late, so
 * its number grows: two clients follow each one that was answered about as soon as the fastest. Where more clients only make the answers
 * slower, one follows one.
 */

/** Times the fastest answer. */
const AS_SOON = 1.5;

export class LetInPace {
  #fastestMs = Number.POSITIVE_INFINITY;
  #latestMs: number;

  /** The first clients are let in at `nowMs`. */
  constructor(nowMs: number) {
    this.#latestMs = nowMs;
  }

  /** When a client was let in or answered for the last time. */
  get latestMs(): number {
    return this.#latestMs;
  }

  /** A server has answered a client, `tookMs` after that dialled. Returns how many may follow. */
  answered(tookMs: number, nowMs: number): number {
    this.#latestMs = nowMs;
    this.#fastestMs = Math.min(this.#fastestMs, tookMs);
    return tookMs <= AS_SOON * this.#fastestMs ? 2 : 1;
  }
}
