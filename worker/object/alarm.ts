/**
 * When the platform wakes the object although no request comes.
 *
 * The alarm is a backstop: every poll advances the state machine's time, so no operation depends on it. Setting it
 * costs a write. At rest it fires only to review the problems, which finds that all members are silent, and for deliveries to
 * webhooks. An alarm that is too early stays set until it fires, or until a delivery has ended. Then it is set for what is due next.
 */
import { nextDeadline } from "#shared/core/cluster/step.ts";
import type { ClusterState } from "#shared/core/cluster/state.ts";
import type { Store } from "./store.ts";

/** While an alarm is handled, the next one is already set for this much later, in case the handling fails. */
const BACKSTOP_MS = 60_000;
/** The platform says that alarms can be this late. One that is even later counts as lost. */
const LATENESS_MS = 60_000;
/** How much too late an alarm may be set. A recomputed deadline differs by the time that the poll took. */
const SLACK_MS = 1_000;
/** How much too early an alarm may stay set. */
const EARLY_MS = 10_000;
/** The alarm's name among the stored timers. */
const TIMER = "tick";

export class Alarm {
  readonly #storage: DurableObjectStorage;
  readonly #store: Store;
  /** When the alarm will fire, wall time; null if none is set. */
  #setMs: number | null;

  constructor(storage: DurableObjectStorage, store: Store) {
    this.#storage = storage;
    this.#store = store;
    // An earlier instance may have set it.
    this.#setMs = store.timer(TIMER);
  }

  /** Makes sure that the alarm fires at about `dueMs` at the latest. */
  wakeBy(dueMs: number, wallMs: number): void {
    if (mustSet(this.#setMs, dueMs, wallMs)) this.#set(dueMs);
  }

  /** Must be called first when the alarm fires, so that no failure can leave the object without one. */
  setBackstop(wallMs: number): void {
    this.#set(wallMs + BACKSTOP_MS);
  }

  /**
   * Postpones an alarm that would wake the object in vain, until `dueMs`; null clears it. One that is only a little too
   * early stays set: setting the next costs as much as waking.
   */
  postpone(dueMs: number | null): void {
    if (dueMs === null) this.#clear();
    else if (this.#setMs !== null && this.#setMs < dueMs - EARLY_MS) this.#set(dueMs);
  }

  #clear(): void {
    if (this.#setMs === null) return;
    this.#setMs = null;
    this.#store.clearTimer(TIMER);
    this.#storage.deleteAlarm().catch(logFailure);
  }

  #set(dueMs: number): void {
    this.#setMs = dueMs;
    this.#store.setTimer(TIMER, dueMs);
    this.#storage.setAlarm(dueMs).catch(logFailure);
  }
}

/**
 * The wall time by which the object must be awake: for the state machine, or for one of `othersMs`. Null if it has nothing to do
 * before the next request. Spec: POLL-7
 */
export function dueAt(state: ClusterState, othersMs: readonly (number | null)[]): number | null {
  const deadline = isAtRest(state) ? null : nextDeadline(state);
  const deadlineMs = deadline === null ? null : Math.ceil(state.live.wallMs + deadline - state.live.at);
  const due = [deadlineMs, ...othersMs].filter((ms) => ms !== null);
  return due.length === 0 ? null : Math.min(...due);
}

/** Whether the state machine has nothing to do before the next poll. */
export function isAtRest({ durable: { phase, plan, confirmations, config } }: ClusterState): boolean {
  return phase.kind === "reigning" && phase.opened && plan === null && !confirmations && !config?.change;
}

/** Whether an alarm that is set for `setMs` (null: none) must be set again in order to fire by `dueMs`. */
function mustSet(setMs: number | null, dueMs: number, wallMs: number): boolean {
  if (setMs === null) return true;
  const isLost = setMs < wallMs - LATENESS_MS;
  return isLost || setMs > dueMs + SLACK_MS;
}

function logFailure(error: unknown): void {
  console.error(JSON.stringify({ message: "alarm not set", error: String(error) }));
}
