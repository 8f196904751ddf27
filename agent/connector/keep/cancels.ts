/**
 * Tracks the cancels that the connector has forwarded and that may interrupt a request of one session. A cancel can end
 * a commit's wait for a replica, and such a commit must not be reported as a success. Spec: COMMIT-1
 */

/** Reports that the server has processed a cancel. `hasFailed` is true if the server refused it. */
export type Landing = (hasFailed?: boolean) => void;

/** How long a cancel counts as in flight when the connector does not wait for the server's response to it. */
const UNANSWERED_MS = 5_000;

interface Cancel {
  /** False if the cancel selects its sessions by an expression, so that it may hit any session. */
  isAimed: boolean;
  hasLanded: boolean;
}

export class Cancels {
  #all: Cancel[] = [];
  /** Called when the server has processed a cancel. */
  onLanded: () => void = () => {};

  get isEmpty(): boolean {
    return this.#all.length === 0;
  }

  get isAimed(): boolean {
    return this.#all.some(({ isAimed }) => isAimed);
  }

  get isUnderWay(): boolean {
    return this.#all.some(({ hasLanded }) => !hasLanded);
  }

  /** Records a cancel that is about to be sent. Returns the function to call when the server has processed it. */
  add(isAimed = true): Landing {
    const cancel = { isAimed, hasLanded: false };
    this.#all.push(cancel);
    return (hasFailed = false) => {
      if (cancel.hasLanded) return;
      cancel.hasLanded = true;
      // A third completed cancel of the same kind adds no information. Dropping it keeps the list of an idle session
      // from growing.
      const alike = this.#all.filter((each) => each.hasLanded && each.isAimed === isAimed);
      if (hasFailed || alike.length > 2) this.#all = this.#all.filter((each) => each !== cancel);
      this.onLanded();
    };
  }

  /** Removes one cancel, preferably an untargeted one, because a request has failed as cancelled. */
  explain(): void {
    const stray = this.#all.findIndex(({ isAimed }) => !isAimed);
    this.#all.splice(Math.max(stray, 0), 1);
  }

  /**
   * Forgets the completed cancels. Call it when no request is open: the server discards a cancel that finds the session
   * idle.
   */
  settle(): void {
    if (!this.isEmpty) this.#all = this.#all.filter(({ hasLanded }) => !hasLanded);
  }

  forgetUnaimed(): void {
    this.#all = this.#all.filter(({ isAimed }) => isAimed);
  }
}

/** Completes a cancel after a fixed delay, for callers that will not see the server's response. */
export function landLater(landing: Landing): void {
  setTimeout(() => landing(), UNANSWERED_MS).unref();
}

/** The error text that a client gets instead of a success when its commit may not have reached any replica. */
export const CANCELLED_COMMIT = "a cancel may have ended the commit's wait for a replica";
export const UNKNOWN_OUTCOME = "The outcome is unknown: the transaction may or may not have committed.";
