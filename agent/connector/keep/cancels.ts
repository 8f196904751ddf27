/**
 * Tracks the cancels that the connector has forwarded and that may interrupt a request of one session. A cancel can end
 * a commit's wait for a replica, and such a commit must not be reported as a success. Spec: COMMIT-1
 */

/** Reports that the server has processed a cancel. `hasFailed` is true if the server refused it. */
export type CancelDone = (hasFailed?: boolean) => void;

/** How long a cancel counts as in flight when the connector does not wait for the server's response to it. */
const ASSUME_DONE_AFTER_MS = 5_000;

interface Cancel {
  /** False if the cancel selects its sessions by an expression, so that it may hit any session. */
  isTargeted: boolean;
  isDone: boolean;
}

export class Cancels {
  #all: Cancel[] = [];
  /** Called when the server has processed a cancel. */
  onDone: () => void = () => {};

  get isEmpty(): boolean {
    return this.#all.length === 0;
  }

  get isTargeted(): boolean {
    return this.#all.some(({ isTargeted }) => isTargeted);
  }

  get isInFlight(): boolean {
    return this.#all.some(({ isDone }) => !isDone);
  }

  /** Records a cancel that is about to be sent. Returns the function to call when the server has processed it. */
  add(isTargeted = true): CancelDone {
    const cancel = { isTargeted, isDone: false };
    this.#all.push(cancel);
    return (hasFailed = false) => {
      if (cancel.isDone) return;
      cancel.isDone = true;
      // A third completed cancel of the same kind adds no information. Dropping it keeps the list of an idle session
      // from growing.
      const sameKind = this.#all.filter((each) => each.isDone && each.isTargeted === isTargeted);
      if (hasFailed || sameKind.length > 2) this.#all = this.#all.filter((each) => each !== cancel);
      this.onDone();
    };
  }

  /**
   * Called when a request has failed as cancelled, which uses up one cancel. Removes an untargeted one if there is any,
   * and otherwise the oldest.
   */
  consumeOne(): void {
    const untargeted = this.#all.findIndex(({ isTargeted }) => !isTargeted);
    this.#all.splice(Math.max(untargeted, 0), 1);
  }

  /**
   * Forgets the completed cancels. Call it when no request is open: the server discards a cancel that finds the session
   * idle.
   */
  forgetCompleted(): void {
    if (!this.isEmpty) this.#all = this.#all.filter(({ isDone }) => !isDone);
  }

  forgetUntargeted(): void {
    this.#all = this.#all.filter(({ isTargeted }) => isTargeted);
  }
}

export function combineCancels(callbacks: (CancelDone | undefined)[]): CancelDone {
  return (hasFailed) => {
    for (const done of callbacks) done?.(hasFailed);
  };
}

/** Completes a cancel after a fixed delay, for callers that will not see the server's response. */
export function completeCancelLater(done: CancelDone): void {
  setTimeout(() => done(), ASSUME_DONE_AFTER_MS).unref();
}
