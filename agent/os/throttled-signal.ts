/**
 * A throttle: it passes a signal on at once, but at most one per `spacingMs`. A signal that comes sooner is delayed
 * until then. The spacing doubles with each signal that is passed on, up to `longestMs`.
 */
export class ThrottledSignal {
  readonly #shortestMs: number;
  readonly #longestMs: number;
  readonly #signal: () => void;
  #spacingMs: number;
  #timer: NodeJS.Timeout | null = null;
  #isPending = false;

  constructor(spacingMs: number, signal: () => void, longestMs = spacingMs) {
    this.#shortestMs = spacingMs;
    this.#longestMs = longestMs;
    this.#spacingMs = spacingMs;
    this.#signal = signal;
  }

  raise(): void {
    if (this.#timer) {
      this.#isPending = true;
      return;
    }
    this.#timer = setTimeout(this.#onTimer, this.#spacingMs);
    this.#spacingMs = Math.min(2 * this.#spacingMs, this.#longestMs);
    this.#signal();
  }

  /** Resets the throttle. A delayed signal is dropped, and the next one is passed on at once. */
  close(): void {
    if (this.#timer) clearTimeout(this.#timer);
    this.#timer = null;
    this.#isPending = false;
    this.#spacingMs = this.#shortestMs;
  }

  readonly #onTimer = (): void => {
    this.#timer = null;
    if (!this.#isPending) return;
    this.#isPending = false;
    this.raise();
  };
}
