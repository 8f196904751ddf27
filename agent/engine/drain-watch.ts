/**
 * Watches the open transactions while a session block waits for them. A client may need a second session to finish its
 * transaction. If that session is idle, it must not be terminated yet. If it is a new one that a connector holds, the
 * transaction stalls, and the coordinator must let it in.
 *
 * Idle sessions are spared while the transactions that the block found are open, for half of the drain time at most.
 * Spec: SWITCH-12
 */
import { encodeBlockResult } from "#shared/domain/session-block.ts";
import { buildTransactionsReport } from "#shared/domain/transactions.ts";
import { Deadline } from "../os/deadline.ts";
import type { BlockTask } from "./engine.ts";
import type { Transaction, Transactions } from "#shared/domain/messages.ts";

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
  /** The transaction of each session at the end of the previous round. It is empty if none may be terminated. */
  readonly #earlier: ReadonlyMap<number, string>;
  #open: ReadonlyMap<number, string> = new Map();
  /** The transactions that were open when this block began, and still are. Null before the first scan. */
  #awaited: readonly WatchedTransaction[] | null = null;
  /** The transactions that the block was about to terminate, by session. */
  readonly #due = new Map<number, Transaction>();
  #hasListedAll = false;

  /** `previous` is the watch of the last block. It counts only if that block ended in a stall. */
  constructor(task: BlockTask, previous: DrainWatch | null) {
    const { stallMs, drainMs, deadlineMs } = task;
    this.#stallMs = stallMs ?? Infinity;
    this.#stall = new Deadline(stallMs ?? 0);
    this.#sparing = new Deadline(stallMs === undefined ? 0 : Math.min(drainMs, deadlineMs) / 2);
    this.#earlier = previous?.hasStalled && !isNoKill(task) ? previous.#open : new Map();
  }

  get sparesIdle(): boolean {
    return !this.#sparing.isExpired && this.#awaited?.length !== 0;
  }

  /**
   * Records a scan. `stalledMs` is null unless a transaction has stalled. `repeaters` are to be terminated: their
   * clients were let in to finish one transaction, and have stalled in the next, so more rounds would not help. A
   * connector normally delays the `BEGIN` of that next transaction, but cannot see it under TLS. With `--no-kill` there
   * are no repeaters. Spec: SWITCH-12
   */
  record(open: readonly WatchedTransaction[]): { repeaters: number[]; stalledMs: number | null } {
    this.#open = new Map(open.map(({ session, id }) => [session, id]));
    this.#awaited = (this.#awaited ?? open).filter(({ session, id }) => !hasEnded(id, this.#open.get(session)));
    const repeaters: number[] = [];
    let stalledMs: number | null = null;
    for (const { session, id, idleMs } of this.#stall.isExpired ? open : []) {
      if (idleMs < this.#stallMs) continue;
      if (hasEnded(this.#earlier.get(session) ?? "", id)) repeaters.push(session);
      else stalledMs = Math.max(stalledMs ?? 0, Math.floor(idleMs));
    }
    return { repeaters, stalledMs };
  }

  /**
   * Call this before terminating sessions, because the server cannot describe their transactions afterwards. It calls
   * `list` if there are repeaters, and once when the drain time is over, which makes every transaction due.
   *
   * Some transactions are neither named nor spared, even with `--no-kill`: one that a session begins just as it is
   * terminated as idle, and one that a direct client begins on a new connection during the block. Spec: SWITCH-10
   */
  async noteDue(
    { repeaters, isDrained }: { repeaters: readonly number[]; isDrained: boolean },
    list: () => Promise<Transaction[]>,
  ): Promise<void> {
    if (this.#hasListedAll || (!isDrained && repeaters.length === 0)) return;
    for (const each of await list())
      if (isDrained || repeaters.includes(each.session)) this.#due.set(each.session, each);
    this.#hasListedAll = isDrained;
  }

  /** Names the due transactions whose sessions are in `ended`. Each round reports its own. */
  reportTerminated(ended: ReadonlySet<number>): { transactions?: Transactions } {
    return buildTransactionsReport([...this.#due.values()].filter(({ session }) => ended.has(session)));
  }

  /** Returns the result of a block that ends because of a stall. The next block continues this watch. */
  reportStall(result: { ended: number; stalledMs: number }): string {
    this.hasStalled = true;
    return encodeBlockResult({ ...result, hasSuccessorAll: false });
  }
}

/**
 * Whether the block may terminate no transaction. The coordinator expresses `--no-kill` as a drain time that outlasts
 * the block, because agents of every version obey that.
 */
export function isNoKill({ drainMs, deadlineMs }: BlockTask): boolean {
  return drainMs > deadlineMs;
}

/** Whether the transaction `before` has certainly ended. `now` is undefined if its session has none. */
export function hasEnded(before: string, now: string | undefined): boolean {
  return now === undefined || (before !== "" && now !== "" && now !== before);
}
