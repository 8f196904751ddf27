/**
 * A semaphore that limits how many sessions are saved at a time. A thousand concurrent saves would all finish late, and
 * would delay the agent's polls until it counts as silent.
 */
export class Turns {
  #free: number;
  readonly #waiting = new Set<() => void>();

  constructor(atATime: number) {
    this.#free = atATime;
  }

  /**
   * Takes a slot and returns true if one is free. Otherwise `tryAgain` is called when one becomes free. A caller that
   * asks again moves to the end of the queue, so the busiest sessions keep working longest. Spec: KEEP-2
   */
  take(tryAgain: () => void): boolean {
    this.#waiting.delete(tryAgain);
    if (this.#free === 0) {
      this.#waiting.add(tryAgain);
      return false;
    }
    this.#free -= 1;
    return true;
  }

  release(): void {
    this.#free += 1;
    for (const tryAgain of this.#waiting) {
      if (this.#free === 0) return;
      this.#waiting.delete(tryAgain);
      tryAgain();
    }
  }
}
