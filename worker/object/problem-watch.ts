/** Reviews the problems of a dataservice, stores which are raised, and writes their events. */
import { type Beside, problemListOf } from "#shared/core/cluster/problem-list.ts";
import { isSilenceRaised, type Raised, REVIEW_EVERY_MS, reviewProblems } from "#shared/core/cluster/problems/raised.ts";
import type { CoordinatorSite } from "#shared/core/cluster/problems/sites.ts";
import type { Time } from "#shared/core/cluster/shell.ts";
import type { ClusterState, ClusterStep } from "#shared/core/cluster/state.ts";
import { attachedIncident } from "../incidents/attached.ts";
import { failedRecoveries } from "./operations.ts";
import type { Store } from "./store.ts";

/** Agents poll 50 times a second in an operation. */
const MIN_REVIEW_GAP_MS = 1_000;

export class ProblemWatch implements Beside {
  readonly coordinatorSite: CoordinatorSite;
  readonly #store: Store;
  readonly #transaction: (change: () => void) => void;
  #raised: Raised;

  constructor(store: Store, transaction: (change: () => void) => void, coordinatorSite: CoordinatorSite) {
    this.coordinatorSite = coordinatorSite;
    this.#store = store;
    this.#transaction = transaction;
    this.#raised = store.raised();
  }

  get raised(): Raised {
    return this.#raised;
  }

  /** To be called when the storage was replaced by a copy. */
  reload(): void {
    this.#raised = this.#store.raised();
  }

  /** Writes only if there is an event. */
  afterStep({ state, events }: ClusterStep, now: Time): void {
    const isDue = Math.abs(now.wallMs - this.#raised.reviewedWallMs) >= MIN_REVIEW_GAP_MS;
    if (isDue || events.some(({ kind }) => kind === "primary-opened")) this.#review(state, now, false);
  }

  /** Also stores what waits to be raised: while no request comes, each alarm may start another instance. */
  atAlarm(state: ClusterState, now: Time): void {
    this.#review(state, now, true);
  }

  /** When the alarm must fire for the next review; null if only a request can bring news. Spec: PROBLEM-3 */
  dueMs(state: ClusterState, now: Time): number | null {
    const { phase, watch } = state.durable;
    const isIdle = (phase.kind === "founding" && !watch?.primary) || isSilenceRaised(this.#raised, seenAt(state, now));
    return isIdle ? null : now.wallMs + REVIEW_EVERY_MS;
  }

  #review(last: ClusterState, now: Time, storesWaits: boolean): void {
    const state = seenAt(last, now);
    const { found, unlisted } = problemListOf(state, failedRecoveries(this.#store, state), this);
    const { raised, events } = reviewProblems(this.#raised, state, found, unlisted);
    const hasChanged = storesWaits && JSON.stringify(raised.entries) !== JSON.stringify(this.#store.raised().entries);
    if (events.length > 0 || hasChanged)
      this.#transaction(() => {
        this.#store.saveRaised(raised);
        for (const event of events)
          this.#store.appendEvent(event, now.wallMs, () => attachedIncident(this.#store.incidents, event, state));
      });
    this.#raised = raised;
  }
}

/**
 * The state as it looks now, without a step: silence must change no member's state here (Spec: STATE-8). An instance that the alarm has
 * just started would otherwise excuse a silent primary for one poll interval, each time.
 */
function seenAt(state: ClusterState, { at, wallMs }: Time): ClusterState {
  const { live, durable } = state;
  return { ...state, live: { ...live, at: Math.max(live.at, at - live.originAt, durable.settings.pollMs), wallMs } };
}
