/** The cancels that the connector has passed on, and that may hit a request of one session. Spec: COMMIT-1 */

/** Ends a cancel's way. `hasFailed`: the server has refused it. */
export type Landing = (hasFailed?: boolean) => void;

/** How long a cancel counts as under way when nobody waits for the server's answer to it. */
const UNANSWERED_MS = 5_000;

interface Cancel {
  /** False if it names its sessions by an expression, and so may mean any. */
  isAimed: boolean;
  hasLanded: boolean;
}

export class Cancels {
  #all: Cancel[] = [];
  /** Is called when a cancel has landed. */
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

  /** For a cancel that is about to be sent. */
  add(isAimed = true): Landing {
    const cancel = { isAimed, hasLanded: false };
    this.#all.push(cancel);
    return (hasFailed = false) => {
      if (cancel.hasLanded) return;
      cancel.hasLanded = true;
      // Two of a kind say as much as more: an idle session does not collect them.
      const alike = this.#all.filter((each) => each.hasLanded && each.isAimed === isAimed);
      if (hasFailed || alike.length > 2) this.#all = this.#all.filter((each) => each !== cancel);
      this.onLanded();
    };
  }

  /** A request has failed as cancelled, which accounts for one. */
  explain(): void {
    const stray = this.#all.findIndex(({ isAimed }) => !isAimed);
    this.#all.splice(Math.max(stray, 0), 1);
  }

  /** No request is open. The server forgets a cancel that finds none. */
  settle(): void {
    if (!this.isEmpty) this.#all = this.#all.filter(({ hasLanded }) => !hasLanded);
  }

  forgetUnaimed(): void {
    this.#all = this.#all.filter(({ isAimed }) => isAimed);
  }
}

/** For a cancel whose answer will not be seen. */
export function landLater(landing: Landing): void {
  setTimeout(() => landing(), UNANSWERED_MS).unref();
}

/** What a client is told in the place of a success that no replica may have. */
export const CANCELLED_COMMIT = "a cancel may have ended the commit's wait for a replica";
export const UNKNOWN_OUTCOME = "The outcome is unknown: the transaction may or may not have committed.";
