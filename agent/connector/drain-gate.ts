/**
 * Lets clients through to the old primary while a switch holds new connections, because an open transaction may be
 * waiting for one of them. The gate opens for two reasons:
 *
 * - The coordinator begins another round. The waiting clients may then run one transaction each. If the connector sees
 *   the idle transactions, it lets in only the likeliest client for each of them, for as many as it needs. If that does
 *   not help, it tries the others in turn.
 * - The transaction of a kept session is idle. Logins and statements outside of transactions pass, until no transaction
 *   is left. That is all that most applications need their second session for, and it starts nothing new to wait for.
 *
 * For either reason, the gate stays open only during the first half of `drainMs` in each round. It does not let in
 * clients of the read-only port that fall back to the primary. Spec: SWITCH-12
 */
import type { DrainRound, RoundReport } from "#shared/domain/messages.ts";
import { type Allowance, type DrainPass, guessSecondSessions, IDLE_MS } from "./drain-pass.ts";

const TICK_MS = 20;
/** The longest wait for the clients of a round to get their server's first response. */
const ENTRY_TIMEOUT_MS = 1_000;
/** The clients of a round get this long to begin their transactions, before their sessions are saved again. */
const BEGIN_MS = 100;
/** A client that comes this soon after the end of a transaction is probably the same thread of the application. */
const NEXT_TRANSACTION_MS = 100;
/**
 * Guesses can fail, and a second session can use another connector. So every this many rounds all clients are let in.
 * Spec: SWITCH-12
 */
const ROUNDS_PER_FULL_ROUND = 4;

/** A connection, as the gate sees it. */
export interface GatedClient {
  readonly pass: DrainPass;
  /** How long the transaction has been idle, if the session is to be saved. It is 0 while a statement runs. */
  readonly transactionIdleMs: number | null;
  readonly isWaiting: boolean;
  /** Whether a round has let it in, and it is still waiting for its server's first response. */
  readonly isEntering: boolean;
  onRound: () => void;
}

/** A listener, as the gate sees it. */
export interface GatedPort {
  readonly clients: Iterable<GatedClient>;
  onGateOpened: () => void;
  onGateClosed: () => void;
}

export interface DrainGateOptions {
  ports: () => GatedPort[];
  keepsSessions: boolean;
  now: () => number;
  /** Called when the switch is waiting for something that the report now shows. */
  onProgress: () => void;
}

export class DrainGate {
  isOpen = false;
  /** True from the first round of a switch until clients are admitted again. */
  isDraining = false;
  /** Null unless a switch holds new connections. */
  report: RoundReport | null = null;
  readonly #options: DrainGateOptions;
  #round: (DrainRound & { sinceMs: number }) | null = null;
  #timer: NodeJS.Timeout | null = null;
  /** When transactions have ended whose threads have not come back yet, oldest first. */
  #commitsMs: number[] = [];
  /** When waiting clients were last let in. */
  #guessedMs = -Infinity;
  /** When a stalled transaction was last seen. */
  #stalledAtMs = -Infinity;

  constructor(options: DrainGateOptions) {
    this.#options = options;
  }

  /** Follows the newest route. A route that holds without a `round` lets nobody through. */
  follow(round: DrainRound | undefined): void {
    if (!round) return this.#stop();
    if (round.op === this.#round?.op && round.number === this.#round.number) return;
    const nowMs = this.#options.now();
    this.#timer ??= setInterval(() => this.#tick(), TICK_MS);
    if (round.number === 0) {
      this.#round = { ...round, sinceMs: nowMs };
      this.report = { number: 0, stalledMs: 0 };
      return;
    }
    const clients = this.#listClients();
    const idleSinceMs = this.#listTransactionsIdleMs().flatMap((idleMs) => (idleMs >= IDLE_MS ? nowMs - idleMs : []));
    // The stall that has caused this round may have ended while the round was on its way. Then nobody needs to enter.
    const hasStalled = idleSinceMs.length > 0 || this.#stalledAtMs >= (this.#round?.sinceMs ?? nowMs);
    const isGuessing = hasStalled && round.number % ROUNDS_PER_FULL_ROUND !== 0;
    this.#round = { ...round, sinceMs: nowMs, ...(isGuessing && { openMs: 0 }) };
    const waiting = clients.filter(({ isWaiting }) => isWaiting).map(({ pass }) => pass);
    for (const pass of isGuessing ? guessSecondSessions(idleSinceMs, waiting, this.#guessedMs) : waiting)
      if (idleSinceMs.length > 0) pass.allowRepeats();
      else pass.allowTransaction();
    this.#guessedMs = nowMs;
    for (const client of clients) client.onRound();
    this.#open();
  }

  recordCommit(): void {
    this.#commitsMs.push(this.#options.now());
  }

  endRepeats(quietSinceMs?: number): void {
    for (const { pass } of this.#listClients()) pass.endRepeats(quietSinceMs);
  }

  /** Whether a transaction has just ended. Each one explains only one arrival. */
  takeRecentCommit(): boolean {
    this.#commitsMs = this.#commitsMs.filter((ms) => this.#options.now() - ms < NEXT_TRANSACTION_MS);
    return this.#commitsMs.shift() !== undefined;
  }

  #listClients(): GatedClient[] {
    return this.#options.ports().flatMap(({ clients }) => Array.from(clients));
  }

  #listTransactionsIdleMs(): number[] {
    if (!this.#options.keepsSessions) return [];
    return this.#listClients().flatMap(({ pass, transactionIdleMs: idleMs }) => {
      pass.hasStalled ||= (idleMs ?? 0) >= IDLE_MS;
      return idleMs ?? [];
    });
  }

  /** Whether a client may run its next request. `beginsTransaction` is called only if that matters. */
  admits(allowance: Allowance, beginsTransaction: () => boolean): boolean {
    if (!this.isOpen || !this.#round) return false;
    if (allowance === "transaction" || this.isOpenToAll) return true;
    return allowance === "statements" && this.#options.keepsSessions && !beginsTransaction();
  }

  get isOpenToAll(): boolean {
    return this.#round !== null && this.#options.now() < this.#round.sinceMs + this.#round.openMs;
  }

  /** Called when no switch holds new connections any more. */
  reset(): void {
    this.report = null;
    if (this.isDraining) for (const { pass } of this.#listClients()) pass.reset();
    this.isDraining = false;
    this.#commitsMs = [];
    this.#stop();
  }

  #stop(): void {
    if (this.#timer) clearInterval(this.#timer);
    this.#timer = null;
    this.#round = null;
    this.#close();
  }

  #tick(): void {
    const { keepsSessions, now, onProgress } = this.#options;
    if (!this.#round) return;
    const { number, sinceMs, openMs, forMs } = this.#round;
    const [ageMs, wasEntering] = [now() - sinceMs, this.report?.number !== number];
    if (number === 0 && ageMs < IDLE_MS) return;
    const isPending = () =>
      ageMs < openMs + ENTRY_TIMEOUT_MS && this.#listClients().some(({ isEntering }) => isEntering);
    if (wasEntering && (ageMs < openMs || isPending())) return;
    const transactions = this.#listTransactionsIdleMs();
    const stalledMs = transactions.reduce((most, idleMs) => Math.max(most, Math.floor(idleMs)), 0);
    this.report = { number, stalledMs };
    if (stalledMs >= IDLE_MS) this.#stalledAtMs = now();
    // A session can also stall on a lock, which it releases without a commit.
    if (!this.#listClients().some(({ pass, transactionIdleMs }) => pass.hasStalled && transactionIdleMs !== null))
      this.endRepeats();
    const isBeginning = keepsSessions && number > 0 && ageMs < openMs + BEGIN_MS;
    if (ageMs >= forMs || (transactions.length === 0 && !isBeginning)) this.#close();
    else if (!this.isOpen && stalledMs >= IDLE_MS) this.#open();
    else if (this.isOpen && number > 0) this.#guessAgain(sinceMs, transactions);
    if (wasEntering) onProgress();
  }

  /**
   * Lets in the next candidates if nothing moves, and a transaction has been idle since before the round began at
   * `sinceMs`. With one guess in each round, a switch could give up before it has tried the right client. Threads that
   * have finished a transaction in this round are left out, so the search ends.
   */
  #guessAgain(sinceMs: number, transactionsIdleMs: readonly number[]): void {
    const nowMs = this.#options.now();
    const idleSinceMs = transactionsIdleMs.map((idleMs) => nowMs - idleMs);
    const isStill = [this.#guessedMs, ...idleSinceMs].every((ms) => nowMs - ms >= IDLE_MS);
    if (!isStill || idleSinceMs.every((ms) => ms >= sinceMs)) return;
    const clients = this.#listClients();
    if (clients.some(({ isEntering, pass }) => isEntering || pass.isAtWork)) return;
    const candidates = clients.flatMap(({ isWaiting, pass }) =>
      isWaiting && pass.arrival && (pass.arrival.firstMs < sinceMs || !pass.arrival.followsCommit) ? pass : [],
    );
    const chosen = guessSecondSessions(idleSinceMs, candidates, this.#guessedMs);
    if (chosen.length === 0) return;
    for (const pass of chosen) pass.allowRepeats();
    this.#guessedMs = nowMs;
    this.#open();
  }

  #open(): void {
    this.isOpen = true;
    for (const port of this.#options.ports()) port.onGateOpened();
  }

  #close(): void {
    if (!this.isOpen) return;
    this.isOpen = false;
    this.endRepeats();
    for (const port of this.#options.ports()) port.onGateClosed();
    this.#options.onProgress();
  }
}
