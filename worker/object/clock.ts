/** The time of one instance of the object. */
export interface Time {
  /** Milliseconds that never run backwards: the sum of all forward steps of the platform's clock. */
  at: number;
  wallMs: number;
}

/** Spec: LEASE-5 */
export class Clock {
  #last: Time = { at: 0, wallMs: Date.now() };

  /** The time as it was read last. */
  get last(): Time {
    return this.#last;
  }

  read(): Time {
    const wallMs = Date.now();
    this.#last = { at: this.#last.at + Math.max(0, wallMs - this.#last.wallMs), wallMs };
    return this.#last;
  }
}
