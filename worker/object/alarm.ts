/**
 * Manages the Durable Object's alarm, which wakes it when no request arrives.
 *
 * The alarm is only a fallback: every poll advances the state machine's time, so no operation depends on it. Setting it
 * costs a write. While the cluster is idle, it fires only for webhook deliveries and to review the problems. That
 * review is what detects that all members are silent. An alarm that is set earlier than needed is left alone until it
 * fires or a delivery ends. It is then set for whatever is due next.
 */
import { nextDeadline } from "#shared/core/cluster/step.ts";
import type { ClusterState } from "#shared/core/cluster/state.ts";
import type { Store } from "./store.ts";

/** While an alarm is being handled, the next one is already set this far ahead, in case the handler fails. */
const BACKSTOP_MS = 60_000;
/** The platform documents that alarms can be this late. An alarm that is even later counts as lost. */
const LATENESS_MS = 60_000;
/**
 * The alarm is not moved if it would fire at most this much too late. Each poll recomputes the deadline, which then
 * differs by the time that the poll took.
 */
const SLACK_MS = 1_000;
/** The alarm is not moved if it would fire at most this much too early. */
const EARLY_MS = 10_000;
/** The alarm's name among the stored timers. */
const TIMER = "tick";

export class Alarm {
  readonly #storage: DurableObjectStorage;
  readonly #store: Store;
  /** The wall time at which the alarm will fire, or null if none is set. */
  #setMs: number | null;

  constructor(storage: DurableObjectStorage, store: Store) {
    this.#storage = storage;
    this.#store = store;
    // An earlier instance of this Durable Object may have set the alarm.
    this.#setMs = store.timer(TIMER);
  }

  /** Makes sure that the alarm fires at about `dueMs` at the latest. */
  wakeBy(dueMs: number, wallMs: number): void {
    if (mustSet(this.#setMs, dueMs, wallMs)) this.#set(dueMs);
  }

  /** Call this first when the alarm fires, so that no failure can leave the object without an alarm. */
  setBackstop(wallMs: number): void {
    this.#set(wallMs + BACKSTOP_MS);
  }

  /**
   * Postpones the alarm to `dueMs` if it would wake the object needlessly, or clears it if `dueMs` is null. An alarm
   * that is only slightly early stays set, because setting it again costs as much as waking.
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
 * Returns the wall time by which the object must wake, for the state machine or for one of `othersMs`. Returns null if
 * it has nothing to do before the next request. Spec: POLL-7
 */
export function computeWakeTime(state: ClusterState, othersMs: readonly (number | null)[]): number | null {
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
