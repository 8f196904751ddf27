/**
 * Watches the open transactions while a session block waits for them. A client may need a second session to finish its
 * transaction. If that session is idle, it must not be terminated yet. If it is a new one that a connector holds, the
 * transaction stalls, and the coordinator must let it in. Spec: SWITCH-12
 */
import { encodeBlockResult } from "#shared/domain/session-block.ts";
import { Deadline } from "../os/deadline.ts";
import type { BlockTask } from "./engine.ts";

export interface WatchedTransaction {
  session: number;
  /** Tells a session's transactions apart. It is empty if the server cannot. */
  id: string;
  /** How long the session has been waiting for its client. */
  idleMs: number;
}

export class DrainWatch {
  hasStalled = false;
  readonly #stallMs: number;
  readonly #stall: Deadline;
  /** Transactions that idle sessions begin meanwhile need the other half of the drain time. */
  readonly #sparing: Deadline;
  /** The first transaction of each session that has had one, in this or an earlier round of the switch. */
  readonly #first: Map<number, string>;
  /** Empty in the first round, and if no transaction may be terminated. */
  readonly #stalledBefore: ReadonlyMap<number, string>;
  /** The transactions that were open when this block began, and still are. Null before the first scan. */
  #awaited: WatchedTransaction[] | null = null;

  /** `previous` is the watch of the last block. It counts only if that block ended in a stall. */
  constructor({ stallMs, drainMs, deadlineMs }: BlockTask, previous: DrainWatch | null) {
    this.#stallMs = stallMs ?? Infinity;
    this.#stall = new Deadline(stallMs ?? 0);
    this.#sparing = new Deadline(stallMs === undefined ? 0 : Math.min(drainMs, deadlineMs) / 2);
    const earlier = previous?.hasStalled ? previous.#first : [];
    this.#first = new Map(earlier);
    this.#stalledBefore = new Map(drainMs > deadlineMs ? [] : earlier);
  }

  /** Whether idle sessions are spared for now, except for those in `finishers`. */
  get sparesIdle(): boolean {
    return !this.#sparing.isExpired && this.#awaited?.length !== 0;
  }

  /** The sessions that have had a transaction. They are not spared, or their clients would never stop. */
  get finishers(): number[] {
    return [...this.#first.keys()];
  }

  /**
   * Records a scan. `repeaters` are to be terminated although they are in a transaction: their clients were let in to
   * finish one, and have begun another, which would stall in the same way. `stalledMs` is null unless one has stalled.
   */
  record(open: readonly WatchedTransaction[]): { repeaters: number[]; stalledMs: number | null } {
    const ids = new Map(open.map(({ session, id }) => [session, id]));
    this.#awaited = (this.#awaited ?? open).filter(({ session, id }) => !isAnother(id, ids.get(session) ?? null));
    // A session that is never seen idle in a transaction may only be running single statements, as second sessions do.
    for (const { session, id, idleMs } of open)
      if (idleMs > 0 && !this.#first.get(session)) this.#first.set(session, id);
    const repeaters = new Set(open.filter(({ session, id }) => isAnother(this.#stalledBefore.get(session) ?? "", id)));
    const longestMs = open.reduce((most, each) => (repeaters.has(each) ? most : Math.max(most, each.idleMs)), 0);
    const stalledMs = this.#stall.isExpired && longestMs >= this.#stallMs ? Math.floor(longestMs) : null;
    return { repeaters: [...repeaters].map(({ session }) => session), stalledMs };
  }

  /** Returns the result of a block that ends because of a stall. The next block continues this watch. */
  reportStall(result: { ended: number; stalledMs: number }): string {
    this.hasStalled = true;
    return encodeBlockResult({ ...result, hasSuccessorAll: false });
  }
}

/** Whether the transaction `before` has certainly ended. `now` is null if its session has none. */
function isAnother(before: string, now: string | null): boolean {
  return now === null || (before !== "" && now !== "" && now !== before);
}
