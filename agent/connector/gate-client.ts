/** One connection as the gate of a switch sees it: what it waits for, and what it is let in for. Spec: SWITCH-12 */
import { isBeginRequest } from "./begin-request.ts";
import type { ConnectionContext } from "./connection-context.ts";
import type { GatedClient } from "./drain-gate.ts";
import { DrainPass } from "./drain-pass.ts";
import { takesLock } from "./keep/recent-locks.ts";

type GateContext = Pick<ConnectionContext, "gate" | "now" | "isForReaders" | "moves">;

interface GatedConnection {
  readonly phase: "held" | "opening" | "talking" | "session" | "cancelling" | "refusing" | "closed";
  readonly isWaitingForResponse: boolean;
  readonly mover: GatedMover | null;
  onRoute: (change: "renewed") => void;
  dialAgainIfUnsent: () => void;
}

interface GatedMover {
  readonly hasLoggedIn: boolean;
  readonly isParked: boolean;
  readonly isDormant: boolean;
  readonly isLeaving: boolean;
  readonly beginsImplicitly: boolean;
  readonly transactionIdleMs: number | null;
  leaveIfIdle: () => void;
}

export class GateClient implements GatedClient {
  readonly pass: DrainPass;
  readonly #connection: GatedConnection;
  readonly #context: GateContext;

  constructor(connection: GatedConnection, context: GateContext) {
    this.pass = new DrainPass(context.gate, context.now);
    this.#connection = connection;
    this.#context = context;
  }

  get transactionIdleMs(): number | null {
    return this.#connection.mover?.transactionIdleMs ?? null;
  }

  get isEntering(): boolean {
    if (this.pass.allowance !== "transaction") return false;
    const { phase, mover, isWaitingForResponse } = this.#connection;
    return phase === "held" || phase === "opening" || mover?.isParked === true || isWaitingForResponse;
  }

  /** Whether the client is held although it wants to log in or has sent a request. */
  get isWaiting(): boolean {
    return this.#connection.phase === "held" && !this.#connection.mover?.isDormant;
  }

  /** Whether a switch is about to terminate this session, because the connector cannot move it. */
  get awaitsTermination(): boolean {
    const { gate, isForReaders, moves } = this.#context;
    return gate.isDraining && !isForReaders && !(moves?.keepsSessions && this.#connection.mover?.hasLoggedIn);
  }

  onRound(): void {
    this.pass.countRound();
    if (this.#connection.phase === "session") this.#connection.onRoute("renewed");
  }

  /** Holds a client again that has sent its server nothing yet, and saves an idle session. */
  onGateClosed(): void {
    const { phase, mover } = this.#connection;
    // A session that cannot move keeps its allowance, because its login may not be complete yet.
    const isPassingThrough = phase === "session" && !mover?.isLeaving;
    if (this.pass.allowance === "transaction" && !isPassingThrough) this.pass.allowance = "statements";
    if (phase === "opening") this.#connection.dialAgainIfUnsent();
    else mover?.leaveIfIdle();
  }

  /** Called when the client has found no server to dial. */
  onHeld(): void {
    if (this.#context.gate.isDraining && this.isWaiting && !this.pass.arrival) this.pass.recordWaiting();
  }

  /** Whether the gate lets `request`, the client's next bytes, through to the server that a switch is leaving. */
  isLetIn(request: Buffer): boolean {
    const beginsTransaction = (): boolean =>
      this.#connection.mover?.beginsImplicitly === true || isBeginRequest(request) || takesLock(request);
    return this.#context.gate.admits(this.pass.allowance, beginsTransaction);
  }

  /** Like `isLetIn`, for a client that is about to dial. */
  enter(request: Buffer): boolean {
    const isLetIn = !this.#connection.mover?.isDormant && this.isLetIn(request);
    if (isLetIn && this.#context.gate.isOpenToAll) this.pass.allowTransaction();
    return isLetIn;
  }
}
