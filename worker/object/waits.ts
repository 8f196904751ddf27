/** Requests that wait for something to happen, in place of asking again and again. */

export class Waits {
  readonly #checks = new Set<() => void>();

  /** Settles when `hasHappened`, which is asked now and at each `check`; after `ms` at the latest. */
  until(hasHappened: () => boolean, ms: number): Promise<void> {
    return new Promise((resolve) => {
      const end = (): void => {
        clearTimeout(timer);
        this.#checks.delete(check);
        resolve();
      };
      const check = (): void => (hasHappened() ? end() : undefined);
      const timer = setTimeout(end, ms);
      this.#checks.add(check);
      check();
    });
  }

  check(): void {
    for (const check of this.#checks) check();
  }
}
