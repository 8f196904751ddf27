/**
 * Recomputes the problems of a dataservice, stores which of them are raised (announced by a `problem-raised` event),
 * and writes those events.
 */
import { lastMemberPollAt } from "#shared/core/cluster/members/datasources.ts";
import { type ProblemContext, buildProblemList } from "#shared/core/cluster/problems/problem-list.ts";
import {
  isSilenceRaised,
  type RaisedProblems,
  REVIEW_EVERY_MS,
  reviewProblems,
} from "#shared/core/cluster/problems/raised.ts";
import type { CoordinatorSite } from "#shared/core/cluster/problems/sites.ts";
import { recentMs } from "#shared/core/cluster/members/replication.ts";
import type { ClockReading } from "#shared/core/cluster/shell.ts";
import type { ClusterState, ClusterStep } from "#shared/core/cluster/state/state.ts";
import { findAttachedIncident } from "../incidents/attached.ts";
import { formatSpan } from "../incidents/loss-text.ts";
import type { IncidentRecorder } from "../incidents/recorder.ts";
import { failedRecoveries } from "./operations.ts";
import type { Store } from "./store.ts";

/** Reviews are throttled, because agents poll 50 times a second during an operation. */
const MIN_REVIEW_GAP_MS = 1_000;
/**
 * While members poll, their polls cause the reviews, and the alarm is set for this long after the last one. If all fall
 * silent, the alarm's third review raises that, a minute after the last poll at the latest. Spec: PROBLEM-3
 */
const FIRST_SILENT_REVIEW_MS = 40_000;

export class ProblemWatch implements ProblemContext {
  readonly coordinatorSite: CoordinatorSite;
  readonly describeLossWindows: (member: string) => string[];
  readonly #store: Store;
  readonly #transaction: (change: () => void) => void;
  #raised: RaisedProblems;
  /** When the problems that are not announced yet were last compared with the stored ones. */
  #comparedWallMs = 0;

  constructor(
    store: Store,
    transaction: (change: () => void) => void,
    { site, incidents }: { site: CoordinatorSite; incidents: IncidentRecorder },
  ) {
    this.coordinatorSite = site;
    this.describeLossWindows = (member) => incidents.listLossWindows(member).map(formatSpan);
    this.#store = store;
    this.#transaction = transaction;
    this.#raised = store.raised();
  }

  get raised(): RaisedProblems {
    return this.#raised;
  }

  /** Call this after the storage was replaced by a copy. */
  reload(): void {
    this.#raised = this.#store.raised();
  }

  /**
   * Reviews the problems if that is due. It writes if the review produces an event. It also writes now and then while a
   * problem waits to be announced, so that a restart does not begin that wait again.
   */
  afterStep({ state, events }: ClusterStep, now: ClockReading): void {
    const isDue = Math.abs(now.wallMs - this.#raised.reviewedWallMs) >= MIN_REVIEW_GAP_MS;
    if (isDue || events.some(({ kind }) => kind === "primary-opened"))
      this.#review(state, now, Math.abs(now.wallMs - this.#comparedWallMs) >= REVIEW_EVERY_MS);
  }

  /**
   * Reviews the problems, and also stores those that were found but not announced yet. While no request arrives, each
   * alarm may start a new instance of the object, which would otherwise forget them.
   */
  atAlarm(state: ClusterState, now: ClockReading): void {
    this.#review(state, now, true);
  }

  /**
   * Returns when the alarm must fire for the next review, or null if only a request can change anything.
   * Spec: PROBLEM-3
   */
  dueMs(state: ClusterState, now: ClockReading): number | null {
    const { phase, watch, settings } = state.durable;
    const current = withCurrentTime(state, now);
    if ((phase.kind === "founding" && !watch?.primary) || isSilenceRaised(this.#raised, current)) return null;
    const silentMs = current.live.at - lastMemberPollAt(state);
    const isPolled = silentMs <= recentMs(state) && settings.pollMs <= REVIEW_EVERY_MS;
    return now.wallMs + (isPolled ? Math.ceil(FIRST_SILENT_REVIEW_MS - silentMs) : REVIEW_EVERY_MS);
  }

  #review(last: ClusterState, now: ClockReading, storesPending: boolean): void {
    const state = withCurrentTime(last, now);
    const { found, unlisted } = buildProblemList(state, failedRecoveries(this.#store, state), this);
    const { raised, events } = reviewProblems(this.#raised, state, found, unlisted);
    const hasChanged = storesPending && JSON.stringify(raised.entries) !== JSON.stringify(this.#store.raised().entries);
    if (events.length > 0 || hasChanged)
      this.#transaction(() => {
        this.#store.saveRaised(raised);
        for (const event of events)
          this.#store.appendEvent(event, now.wallMs, () => findAttachedIncident(this.#store.incidents, event, state));
      });
    this.#raised = raised;
    if (storesPending) this.#comparedWallMs = now.wallMs;
  }
}

/**
 * Returns the state with its clock advanced to now. It runs no step, because silence must not change any member's state
 * here (Spec: STATE-8).
 *
 * The clock `at` is set to at least one poll interval. It starts from 0 in each new instance, so every instance that
 * the alarm starts would otherwise give a silent primary another interval to report.
 */
function withCurrentTime(state: ClusterState, { at, wallMs }: ClockReading): ClusterState {
  const { live, durable } = state;
  return { ...state, live: { ...live, at: Math.max(live.at, at - live.originAt, durable.settings.pollMs), wallMs } };
}
