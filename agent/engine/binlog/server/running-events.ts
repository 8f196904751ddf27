/**
 * A switch treats a running event as one transaction, however many it consists of, because nobody repeats the rest of
 * an event that was cut. Spec: SWITCH-10
 */

/**
 * True if row `p` of the process list is a running event. A client has the same command while it logs in, but no
 * database yet.
 */
export const IS_EVENT_SQL = "(p.command = 'Connect' AND p.db IS NOT NULL)";

/**
 * The server shows only the age of an event's current statement, so the agent remembers when it first saw each event.
 * The preparation of a switch therefore watches a new event for up to a second. Spec: SWITCH-10
 */
export class RunningEvents {
  #seenAt = new Map<number, number>();

  /** `sessions` are all events that run now. */
  record(sessions: readonly number[]): void {
    this.#seenAt = new Map(sessions.map((id) => [id, this.#seenAt.get(id) ?? performance.now()]));
  }

  /** Returns undefined for a session that is not a running event. */
  minAgeMs(session: number): number | undefined {
    const seenAt = this.#seenAt.get(session);
    return seenAt === undefined ? undefined : performance.now() - seenAt;
  }
}
