/**
 * Lets clients through to the old primary while a switch holds new connections, because an open transaction may be
 * waiting for one of them. The gate opens for two reasons:
 *
 * - The coordinator begins another round. Every client that is waiting then may run one transaction.
 * - The transaction of a kept session is idle. Logins and statements outside of transactions pass, until no transaction
 *   is left. That is all that most applications need their second session for, and it starts nothing new to wait for.
 *
 * Spec: SWITCH-12
 */
import type { DrainRound, RoundReport } from "#shared/domain/messages.ts";

const TICK_MS = 20;
/** A kept session's transaction opens the gate after it has been idle for this long. */
const IDLE_MS = 100;
/** The longest wait for the clients of a round to get their server's first response. */
const ENTRY_TIMEOUT_MS = 1_000;
/** The clients of a round get this long to begin their transactions, before their sessions are saved again. */
const BEGIN_MS = 100;

/** What a client may still do on the server that a switch is leaving, while the gate is open. */
export type Allowance = "nothing" | "statements" | "transaction";

/** A listener, as the gate sees it. */
export interface GatedPort {
  /** How long each transaction has been idle whose session is to be saved. It is 0 while a statement runs. */
  listTransactionsIdleMs: () => number[];
  /** Whether a client that the round has let in is still waiting for its server's first response. */
  readonly hasEnteringClients: boolean;
  /** With `isRound`, the waiting clients are allowed a transaction. */
  onGateOpened: (isRound: boolean) => void;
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

  constructor(options: DrainGateOptions) {
    this.#options = options;
  }

  /** Follows the newest route. A route that holds without a `round` lets nobody through. */
  follow(round: DrainRound | undefined): void {
    if (!round) return this.#stop();
    if (round.op === this.#round?.op && round.number === this.#round.number) return;
    this.#round = { ...round, sinceMs: this.#options.now() };
    this.#timer ??= setInterval(() => this.#tick(), TICK_MS);
    if (round.number > 0) this.#open(true);
    else this.report = { number: 0, stalledMs: 0 };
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
    this.isDraining = false;
    this.#stop();
  }

  #stop(): void {
    if (this.#timer) clearInterval(this.#timer);
    this.#timer = null;
    this.#round = null;
    this.#close();
  }

  #tick(): void {
    const { ports, keepsSessions, now, onProgress } = this.#options;
    if (!this.#round) return;
    const { number, sinceMs, openMs, forMs } = this.#round;
    const [ageMs, wasEntering] = [now() - sinceMs, this.report?.number !== number];
    if (number === 0 && ageMs < IDLE_MS) return;
    const isPending = () => ageMs < openMs + ENTRY_TIMEOUT_MS && ports().some((port) => port.hasEnteringClients);
    if (wasEntering && (ageMs < openMs || isPending())) return;
    const transactions = keepsSessions ? ports().flatMap((port) => port.listTransactionsIdleMs()) : [];
    const stalledMs = transactions.reduce((most, idleMs) => Math.max(most, Math.floor(idleMs)), 0);
    this.report = { number, stalledMs };
    const isBeginning = keepsSessions && number > 0 && ageMs < openMs + BEGIN_MS;
    if (ageMs >= forMs || (transactions.length === 0 && !isBeginning)) this.#close();
    else if (!this.isOpen && stalledMs >= IDLE_MS) this.#open(false);
    if (wasEntering) onProgress();
  }

  #open(isRound: boolean): void {
    this.isOpen = true;
    for (const port of this.#options.ports()) port.onGateOpened(isRound);
  }

  #close(): void {
    if (!this.isOpen) return;
    this.isOpen = false;
    for (const port of this.#options.ports()) port.onGateClosed();
    this.#options.onProgress();
  }
}
