/**
 * Keeps clients off the old primary during a switch. While this session block lasts, client sessions are terminated,
 * and replication continues. Open transactions first get a drain period in which to finish. The block is a polling loop
 * in the agent, and leaves no state in the server.
 */
import { encodeBlockResult } from "#shared/domain/session-block.ts";
import { Deadline, withTimeout } from "../../../os/deadline.ts";
import { DrainWatch, hasEnded, isNoKill } from "../../drain-watch.ts";
import type { BlockTask, EngineOutcome } from "../../engine.ts";
import { getErrorCode, isServerError, TOO_MANY_CONNECTIONS } from "../connection/connection.ts";
import { listClientSessions, killSession, type ClientSession, TRANSACTIONS_EVERY_MS } from "./sessions.ts";
import { listTransactions, type TransactionContext } from "./transactions.ts";
import { pause, repeat, until } from "../../../os/wait.ts";

const POLL_EVERY_MS = 3;
/** Once the sessions are gone, polling slows down, to leave the CPU to the server's shutdown. */
const KEEP_EMPTY_EVERY_MS = 10;

const CANCELLED: EngineOutcome = { ok: false, code: "called-off", detail: "a newer request came" };

type SessionTransaction = Pick<ClientSession, "id" | "transaction">;

interface BlockState {
  drain: Deadline;
  deadline: Deadline;
  isCancelled: () => boolean;
  ended: Set<number>;
  /** The sessions that the first poll found. Any other session is new, and is terminated at once. */
  known: Set<number> | null;
  /** Open transactions are not queried again before this deadline. */
  transactions: Deadline;
  /** The sessions at the last poll that included their transactions. */
  listed: readonly ClientSession[];
  /** The sessions that are terminated as soon as they are between statements. */
  leaving: Set<number>;
  /** Whether no transaction may be terminated. */
  sparesAll: boolean;
  watch: DrainWatch;
  /** When each session was last seen executing, by `performance.now()`. The server counts only whole seconds. */
  activeAt: Map<number, number>;
  stalledMs: number | null;
}

export class SessionBlock {
  readonly #sessions: TransactionContext;
  readonly #isServerGone: () => boolean;
  /** Grows with every request to begin or end a block. Only the newest request counts. */
  #request = 0;
  #loop: Promise<unknown> = Promise.resolve();
  /** The latest block that has terminated all sessions. */
  #reached: BlockState | null = null;
  /** The latest block, until it is ended. */
  #latest: BlockState | null = null;

  /** `sessions.connection` is used for the session block alone. */
  constructor(sessions: TransactionContext, isServerGone: () => boolean) {
    this.#sessions = sessions;
    this.#isServerGone = isServerGone;
  }

  /**
   * Starts the block, and succeeds when two polls in a row find none of the sessions that existed at its start. New
   * sessions are terminated but not waited for, because clients that reconnect at once would delay the end forever.
   * Fails with `sessions-left`, `stopped`, `called-off`. Spec: SWITCH-1
   */
  async begin(task: BlockTask): Promise<EngineOutcome> {
    const { drainMs, deadlineMs } = task;
    this.#request += 1;
    const request = this.#request;
    const isCancelled = () => this.#request !== request;
    const [drain, deadline] = [new Deadline(drainMs), new Deadline(deadlineMs)];
    await withTimeout(this.#loop, deadline.remainingMs, "the last look").catch(() => {});
    // If InnoDB's list were read again too soon, it would still show the transactions of the previous round.
    if (this.#latest?.watch.hasStalled) await pause(this.#latest.transactions.remainingMs);
    const block: BlockState = {
      drain,
      deadline,
      isCancelled,
      ended: new Set(),
      known: null,
      transactions: new Deadline(0),
      listed: [],
      leaving: new Set(),
      sparesAll: isNoKill(task),
      watch: new DrainWatch(task, this.#latest?.watch ?? null),
      activeAt: new Map(),
      stalledMs: null,
    };
    this.#latest = block;
    const draining = this.#drainSessions(block);
    this.#loop = draining;
    const outcome = await draining;
    if (isCancelled()) return CANCELLED;
    if (outcome.ok && !block.watch.hasStalled)
      [this.#reached, this.#loop] = [block, this.#keepEmpty(block).catch(() => {})];
    else this.#sessions.connection.discard();
    return { ...outcome, ...block.watch.reportTerminated(block.ended) };
  }

  get isInForce(): boolean {
    return this.#reached !== null && !this.#reached.deadline.isExpired && !this.#reached.isCancelled();
  }

  /** Once this resolves, no more sessions are terminated. */
  async end(deadlineMs: number): Promise<void> {
    this.#request += 1;
    this.#latest = null;
    await withTimeout(this.#loop, deadlineMs, "the last look").catch(() => {});
    this.#sessions.connection.discard();
  }

  /** Ends the block without waiting for the current poll. */
  abandon(): void {
    this.#request += 1;
    this.#latest = null;
    this.#sessions.connection.discard();
  }

  #drainSessions(block: BlockState): Promise<EngineOutcome> {
    let left = 0;
    let emptyPolls = 0;
    return until<EngineOutcome>({ everyMs: POLL_EVERY_MS }, async () => {
      // `hasSuccessorAll` is false, because this server does not know what its replicas have received. The coordinator
      // asks the successor instead.
      if (emptyPolls === 2)
        return { ok: true, value: encodeBlockResult({ ended: block.ended.size, hasSuccessorAll: false }) };
      if (block.isCancelled()) return CANCELLED;
      const { ended, stalledMs } = block;
      if (stalledMs !== null) return { ok: true, value: block.watch.reportStall({ ended: ended.size, stalledMs }) };
      if (block.deadline.isExpired) return { ok: false, code: "sessions-left", detail: `${left} are still there` };
      try {
        left = await this.#poll(block);
        emptyPolls = left === 0 ? emptyPolls + 1 : 0;
      } catch (error) {
        if (this.#isServerGone()) return { ok: false, code: "stopped", detail: "the server has ended" };
        // "Too many connections" is retried, because the server has room again as soon as a client leaves.
        if (isServerError(error) && getErrorCode(error) !== TOO_MANY_CONNECTIONS) {
          return { ok: false, code: "refused-by-server", detail: error instanceof Error ? error.message : "" };
        }
      }
      return null;
    });
  }

  async #keepEmpty(block: BlockState): Promise<void> {
    const asLongAs = () => !block.deadline.isExpired && !block.isCancelled() && !this.#isServerGone();
    await repeat({ everyMs: KEEP_EMPTY_EVERY_MS, asLongAs }, () => this.#poll(block).catch(() => {}));
    if (!block.isCancelled()) this.#sessions.connection.discard();
  }

  /** Terminates the sessions that are due, and returns how many of the original sessions it found. */
  async #poll(block: BlockState): Promise<number> {
    const includesTransactions = block.transactions.isExpired;
    if (includesTransactions) block.transactions = new Deadline(TRANSACTIONS_EVERY_MS);
    const ms = block.deadline.remainingMs;
    const isDrained = block.drain.isExpired;
    const found = await listClientSessions(this.#sessions, { ms, includesTransactions });
    const known = block.known ?? new Set(found.map(({ id }) => id));
    block.known = known;
    const events = found.filter(({ isEvent }) => isEvent).map(({ id }) => id);
    this.#sessions.events.record(events);
    // If nothing may be terminated, the drain also waits for an event that has started meanwhile.
    if (block.sparesAll && block !== this.#reached) for (const id of events) known.add(id);
    if (includesTransactions) {
      block.leaving = selectLeavingSessions(found, block.sparesAll ? [] : block.listed);
      block.listed = found;
    } else if (block.sparesAll) block.leaving.clear();
    const repeaters = watchTransactions(block, found, includesTransactions);
    await block.watch.noteDue({ repeaters, isDrained }, () => {
      // This listing also reads InnoDB's cache, and so delays its next refresh.
      block.transactions = new Deadline(TRANSACTIONS_EVERY_MS);
      return listTransactions(this.#sessions, block.deadline.remainingMs);
    });
    const { sparesIdle } = block.watch;
    const isDue = ({ id, isExecuting }: ClientSession) =>
      !known.has(id) || (block.leaving.has(id) && !sparesIdle && !isExecuting) || repeaters.includes(id) || isDrained;
    for (const { id } of found.filter(isDue)) {
      if (block.isCancelled()) break;
      await killSession(this.#sessions, id, block.deadline.remainingMs);
      block.ended.add(id);
    }
    return found.filter(({ id }) => known.has(id)).length;
  }
}

/** Passes a poll to the block's watch, and returns the sessions that the watch wants terminated. */
function watchTransactions(
  block: BlockState,
  found: readonly ClientSession[],
  includesTransactions: boolean,
): number[] {
  const now = performance.now();
  for (const { id, isExecuting } of found) if (isExecuting || !block.activeAt.has(id)) block.activeAt.set(id, now);
  if (!includesTransactions) return [];
  const open = found.flatMap(({ id: session, transaction: id, sleepMs }) => {
    const idleMs = Math.max(sleepMs, now - (block.activeAt.get(session) ?? now));
    return id === null || block.ended.has(session) ? [] : [{ session, id, idleMs }];
  });
  const { repeaters, stalledMs } = block.watch.record(open);
  block.stalledMs = stalledMs;
  return repeaters;
}

/**
 * Selects the sessions to terminate after their current statement: those that have no transaction now, or a different
 * one than in `before`. The second case catches a busy client, which is rarely seen without a transaction. Its new
 * transaction began after the block did, and is rolled back.
 *
 * The agent cannot look more often, because InnoDB lists transactions only every 100 ms. Spec: SWITCH-10
 */
export function selectLeavingSessions(
  sessions: readonly SessionTransaction[],
  before: readonly SessionTransaction[],
): Set<number> {
  const open = new Map(before.map(({ id, transaction }) => [id, transaction]));
  const leaving = sessions.filter(({ id, transaction }) => hasEnded(open.get(id) ?? "", transaction ?? undefined));
  return new Set(leaving.map(({ id }) => id));
}
