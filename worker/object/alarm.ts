/**
 * Manages the Durable Object's alarm, which wakes it when no request arrives.
 *
 * The alarm is only a fallback: every poll advances the state machine's time, so no operation depends on it. While the
 * cluster is idle, it fires only for webhook deliveries and to detect that all members are silent. Setting it costs a
 * written row, and firing costs a request too. So an alarm that is set earlier than needed is left alone until it is
 * about to fire, and a poll then moves it ahead.
 */
import { nextDeadline } from "#shared/core/cluster/step.ts";
import type { ClusterState } from "#shared/core/cluster/state/state.ts";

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
/** A poll may be this late, and still find the alarm before it fires. */
const LATE_POLL_MS = 3_000;

export class Alarm {
  readonly #storage: DurableObjectStorage;
  /** The wall time at which the alarm will fire, null if none is set, or undefined until that has been read. */
  #setMs: number | null | undefined;
  readonly #read: Promise<void>;

  constructor(storage: DurableObjectStorage) {
    this.#storage = storage;
    // An earlier instance may have set the alarm. If that alarm has started this instance, setting another would cancel it.
    this.#read = this.#readSetTime();
  }

  async #readSetTime(): Promise<void> {
    const setMs = await this.#storage.getAlarm().catch(() => null);
    if (this.#setMs === undefined) this.#setMs = setMs;
  }

  /**
   * Makes sure that the alarm fires at about `dueMs` at the latest. It postpones an alarm that would fire needlessly
   * before the next poll, which is expected within `nextPollMs`.
   */
  wakeBy(dueMs: number, wallMs: number, nextPollMs: number): void {
    if (this.#setMs === undefined) void this.#read.then(() => this.wakeBy(dueMs, wallMs, nextPollMs));
    else if (mustSet(this.#setMs, dueMs, wallMs)) this.#set(dueMs);
    else if (this.#setMs !== null && this.#setMs <= wallMs + nextPollMs + LATE_POLL_MS) this.postpone(dueMs);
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
    else if ((this.#setMs ?? Infinity) < dueMs - EARLY_MS) this.#set(dueMs);
  }

  #clear(): void {
    if (this.#setMs === null) return;
    this.#setMs = null;
    this.#storage.deleteAlarm().catch(logFailure);
  }

  #set(dueMs: number): void {
    this.#setMs = dueMs;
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
export function isAtRest({ durable: { phase, plan, confirmations, config, upgrade } }: ClusterState): boolean {
  const isChanging = plan !== null || confirmations || config?.change || upgrade?.operation;
  return phase.kind === "reigning" && phase.opened && !isChanging;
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
