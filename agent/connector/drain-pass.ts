/** What one client may still do on the server that a switch is leaving. Spec: SWITCH-12 */
import { isBeginRequest } from "./begin-request.ts";

/** A client that has only just connected probably closes its session by itself, so a switch lets it go on. */
const NEW_SESSION_MS = 500;
/** A kept session's transaction has stalled, and opens the gate, after it has been idle for this long. */
export const IDLE_MS = 100;

/** What a client may still do on the server that a switch is leaving, while the gate is open. */
export type Allowance = "nothing" | "statements" | "transaction";

/** The part of `DrainGate` that relates the ends of transactions to the arrivals of clients. */
interface CommitLog {
  readonly isDraining: boolean;
  recordCommit: () => void;
  endRepeats: (quietSinceMs: number) => void;
  takeRecentCommit: () => boolean;
}

/** When a client asked for a session during the hold. */
export interface Arrival {
  /** When it connected, or sent the first request after its last transaction. */
  firstMs: number;
  /** When it was last made to wait. This is later if it was let in for single statements meanwhile. */
  latestMs: number;
  /** It came just after a transaction had ended, so it is probably the next transaction of the same application thread. */
  followsCommit: boolean;
}

export class DrainPass {
  allowance: Allowance = "statements";
  arrival: Arrival | null = null;
  /** Set by the gate when it finds the session's transaction idle. */
  hasStalled = false;
  readonly #gate: CommitLog;
  readonly #now: () => number;
  readonly #acceptedMs: number;
  #wasLetIn = false;
  #isInTransaction = false;
  #hasEndedTransaction = false;
  /** The client has begun another transaction in a way that was not recognised, and could do so for ever. */
  #hasBegunUnseen = false;
  /** In "again" the session has had a transaction since the round began, and may have another. */
  #repeat: "no" | "first" | "again" = "no";
  #trafficMs = 0;
  /** When the session last had traffic after a pause. */
  #resumedMs = 0;
  /** For how many rounds a BEGIN has been delayed. Null if none is. */
  #beginWaitedRounds: number | null = null;

  constructor(gate: CommitLog, now: () => number) {
    this.#gate = gate;
    this.#now = now;
    this.#acceptedMs = now();
    if (gate.isDraining) this.recordWaiting();
  }

  /** Called when a switch has ended, so that nothing is left of it for the next one. */
  reset(): void {
    [this.allowance, this.arrival, this.#beginWaitedRounds] = ["statements", null, null];
    this.#wasLetIn = this.#isInTransaction = this.hasStalled = false;
    this.#hasEndedTransaction = this.#hasBegunUnseen = false;
    this.#repeat = "no";
  }

  get #allowanceAfterTransaction(): Allowance {
    return this.#hasBegunUnseen ? "nothing" : "statements";
  }

  /** Whether the client was let in, and has just had traffic. */
  get isAtWork(): boolean {
    return this.#wasLetIn && this.#now() - this.#trafficMs < IDLE_MS;
  }

  /** Called when the client connects during a hold, or has a request that must wait. */
  recordWaiting(): void {
    const nowMs = this.#now();
    this.arrival ??= { firstMs: nowMs, latestMs: nowMs, followsCommit: this.#gate.takeRecentCommit() };
    this.arrival.latestMs = nowMs;
  }

  allowTransaction(): void {
    [this.allowance, this.arrival, this.#wasLetIn] = ["transaction", null, true];
  }

  /** A second session may need many short transactions before its thread goes back to the first one, as in MediaWiki. */
  allowRepeats(): void {
    this.allowTransaction();
    this.#repeat = "first";
  }

  /** With `quietSinceMs`, a session is spared if it is about to begin, or has been at work since then. */
  endRepeats(quietSinceMs?: number): void {
    const isNeeded = this.#repeat === "first" || this.#isInTransaction || this.#trafficMs > (quietSinceMs ?? 0);
    if (quietSinceMs !== undefined && isNeeded) return;
    if (this.#repeat === "again" && !this.#isInTransaction) this.allowance = this.#allowanceAfterTransaction;
    this.#repeat = "no";
  }

  /** Called whenever a kept session has had traffic on the server that the switch is leaving. */
  recordTraffic(isInTransaction: boolean): void {
    const nowMs = this.#now();
    if (nowMs - this.#trafficMs >= IDLE_MS) this.#resumedMs = nowMs;
    this.#trafficMs = nowMs;
    if (isInTransaction) {
      this.#hasBegunUnseen ||= this.#hasEndedTransaction && this.allowance === "statements";
      [this.allowance, this.arrival] = ["nothing", null];
    } else if (this.#isInTransaction) {
      // A pool hands out next the session that came back last, perhaps as somebody's second session.
      this.#hasEndedTransaction = true;
      this.allowance = this.#allowanceAfterTransaction;
      // After the transaction of a second session, its thread goes back to the first one instead of beginning another.
      if (this.hasStalled || !this.#wasLetIn) this.#gate.recordCommit();
      if (this.hasStalled) {
        this.#repeat = "no";
        // The thread has finished with its second session, and a pool may hand that out for the next long transaction.
        this.#gate.endRepeats(this.#resumedMs);
      }
      if (this.#repeat !== "no") [this.allowance, this.#repeat] = ["transaction", "again"];
      this.hasStalled = false;
    }
    this.#isInTransaction = isInTransaction;
  }

  /** A delayed BEGIN is more often a client's next transaction than its second session, so it misses the first round. */
  countRound(): void {
    if (this.#beginWaitedRounds === null) return;
    this.#beginWaitedRounds += 1;
    if (this.#beginWaitedRounds >= 2) this.allowTransaction();
  }

  /**
   * Delays the next BEGIN of a session that the switch will terminate, so that it ends between two transactions.
   * Returns whether `request` may be forwarded now. Spec: SWITCH-12
   */
  mayPassThrough(request: Buffer, awaitsTermination: boolean): boolean {
    const isBegin = awaitsTermination && isBeginRequest(request);
    if (isBegin && this.allowance !== "transaction") {
      const isNew = this.allowance === "statements" && this.#now() - this.#acceptedMs < NEW_SESSION_MS;
      if (!isNew) this.#beginWaitedRounds ??= 0;
      return this.#beginWaitedRounds === null;
    }
    if (isBegin) this.allowance = "nothing";
    this.#beginWaitedRounds = null;
    return true;
  }
}

/**
 * Guesses which waiting clients are the second sessions of the idle transactions, whose last traffic was at `idleSinceMs`.
 * Each transaction gets the first client that came after that moment. An earlier one cannot be meant, because the
 * transaction's thread was still working when that one had to wait. If a transaction has been idle since before the
 * previous guess at `guessedMs`, that guess was wrong. It then gets another likely client of that time, or else the one
 * that has waited longest, so that newcomers cannot keep the right one waiting.
 *
 * Letting all clients in would be simpler. But those that wait for their first session would then begin transactions
 * that stall in their turn, and under constant load that need never end. Spec: SWITCH-12
 */
export function guessSecondSessions<Client extends Pick<DrainPass, "arrival">>(
  idleSinceMs: readonly number[],
  waiting: readonly Client[],
  guessedMs = -Infinity,
): Client[] {
  const arrived = waiting.flatMap((client) => (client.arrival ? { client, ...client.arrival } : []));
  const left = new Set(arrived.toSorted((a, b) => a.firstMs - b.firstMs));
  const chosen: Client[] = [];
  for (const sinceMs of idleSinceMs.toSorted((a, b) => a - b)) {
    const later = [...left].filter(({ latestMs }) => latestMs >= sinceMs);
    const wasWrong = sinceMs < guessedMs;
    const likeliest = later.find(
      ({ firstMs, followsCommit }) => firstMs >= sinceMs && !followsCommit && !(wasWrong && firstMs > guessedMs),
    );
    const best = likeliest ?? (wasWrong ? later.toSorted((a, b) => a.latestMs - b.latestMs) : later)[0];
    if (!best) continue;
    left.delete(best);
    chosen.push(best.client);
  }
  return chosen;
}
