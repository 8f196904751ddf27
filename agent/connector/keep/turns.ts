/** Lets a few sessions be saved at a time. A thousand at once all finish late, and delay the agent's polls until it counts as silent. */
export class Turns {
  #free: number;
  readonly #waiting = new Set<() => void>();

  constructor(atATime: number) {
    this.#free = atATime;
  }

  /**
   * Takes a turn, if one is free. Otherwise `tryAgain` is called when one is. Whoever asks again goes to the end of the queue, so that
   * the busiest sessions work longest. Spec: KEEP-2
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
