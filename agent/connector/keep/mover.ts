/**
 * Moves the session of one connection. It has the keeper (the protocol-specific code) log the client in, save the idle
 * session for a switch, and restore it on the next server. An idle session whose server is lost waits for a failover,
 * if it has a snapshot of its state. `move-rules.ts` decides, and the connection owns the sockets and checks the route.
 */
import type { Destination } from "#shared/core/connector/route-rules.ts";
import { CUT_REASONS, type CutReason } from "#shared/domain/kept-sessions.ts";
import { NOTHING } from "../bytes.ts";
import type { ConnectionContext } from "../connection-context.ts";
import { readFirstPacket } from "../first-packet.ts";
import type { ConnectionControls, Forwarding, LentServer, Mover, Talk } from "../mover-interface.ts";
import { resetLink, SERVER_LEFT } from "../session.ts";
import { isFromThisHost } from "./client-tls.ts";
import { REPORT_MARGIN_MS } from "./ended-sessions.ts";
import { CannotMove, LoginRefused, ServerUnavailable } from "./errors.ts";
import type { CatalogOutcome, CatalogPurpose } from "./keeper.ts";
import { type ExchangePurpose, KeeperExchange, KeptSession } from "./kept-session.ts";
import type { IsPasswordMissing } from "./missing-passwords.ts";
import { decideAfterFailure, decideHeld, type HeldFacts, mayOutliveServer } from "./move-rules.ts";
import type { Moves } from "./moves.ts";
import { RecentLocks } from "./recent-locks.ts";
import { Reception } from "./reception.ts";

/**
 * How much longer than the hold timeout a saved session may wait if its client has sent nothing. The switch may still
 * have to save other sessions.
 */
const DORMANT_EXTRA_HOLD_MS = 60_000;

/** A mover does not ask for a route's proof. It gets `mayPass` with each server. */
type MoverContext = Omit<ConnectionContext, "covers" | "coveredForMs" | "nextDestination">;

interface ServerTalk extends Talk {
  readonly destination: Destination;
  readonly exchange: KeeperExchange;
  readonly mayPass: () => boolean;
  /** When the server was dialled. It is null for a save, and once the next waiting clients have been let dial. */
  dialledMs: number | null;
}

export class SessionMover implements Mover {
  readonly acceptedMs: number;
  readonly #controls: ConnectionControls;
  readonly #context: MoverContext;
  readonly #moves: Moves;
  readonly #kept: KeptSession;
  readonly #locks: RecentLocks;
  /** Saves the session when its locks are no longer waited for. */
  #lockTimer: NodeJS.Timeout | undefined;
  #isOverdue = false;

  constructor(controls: ConnectionControls, context: MoverContext, moves: Moves) {
    this.acceptedMs = context.now();
    this.#controls = controls;
    this.#context = context;
    this.#moves = moves;
    this.#kept = new KeptSession(moves, controls.ends, context.now);
    this.#locks = new RecentLocks(context.now);
  }

  get hasLoggedIn(): boolean {
    return this.#kept.passthroughReason === null;
  }

  get isClientEncrypted(): boolean {
    return this.#kept.passthroughReason === "client-tls";
  }

  get beginsImplicitly(): boolean {
    return this.#kept.keeper.beginsImplicitly === true;
  }

  /** Whether the session is saved and not yet restored. */
  get isParked(): boolean {
    return this.#kept.from !== null;
  }

  /** Whether the session is parked, and its client has sent nothing since the save. */
  get isDormant(): boolean {
    return this.isParked && this.#controls.client.early.length === 0;
  }

  /** Whether the session has lost its server, and waits to be restored from its snapshot. */
  get isOrphan(): boolean {
    return this.#kept.orphan !== null;
  }

  /** When the session last forwarded bytes. */
  get lastTrafficMs(): number {
    return this.#kept.lastTrafficMs;
  }

  get idleMs(): number {
    return this.#context.now() - this.lastTrafficMs;
  }

  get isOverdue(): boolean {
    return this.#isOverdue && this.#controls.session() !== null;
  }

  /**
   * Marks a reader whose transaction or statement has used up its time to finish, so that the switch does not wait for
   * it again. Other sessions are never marked, and the mark is cleared when the reader becomes idle. Spec: KEEP-7
   */
  setOverdue(isOverdue: boolean): void {
    this.#isOverdue = isOverdue && this.#context.isForReaders && this.hasLoggedIn && !this.#kept.keeper.isIdle;
  }

  /** Whether a switch wants the session off its server, and the session may still be able to move. */
  get isLeaving(): boolean {
    const destination = this.#destination;
    if (!destination || this.isOverdue || !this.#context.isVacated(destination)) return false;
    return this.#controls.talk() !== null || this.#kept.mayLeave;
  }

  /** How long the transaction or lock has been idle that keeps this session from leaving. Null if there is none. */
  get transactionIdleMs(): number | null {
    if (!this.#controls.session() || !this.isLeaving) return null;
    const { transaction, isIdle } = this.#kept.keeper;
    if (transaction === null && this.#locks.remainingMs === 0) return null;
    return transaction === "idle" || isIdle ? this.idleMs : 0;
  }

  /** Returns why a switch would cut the open session, as far as is known without querying the server. Spec: KEEP-6 */
  findBlocker(isPasswordMissing: IsPasswordMissing): CutReason | null {
    const [view, { blocker, keeper }] = [this.#controls.session(), this.#kept];
    if (!view?.session.isClientOpen) return null;
    // A busy session is not expected to be cut, because a switch gives sessions time to become idle.
    if (blocker !== null && blocker !== "busy") return blocker;
    const account = keeper.passwordFileAccount;
    return account && isPasswordMissing(account, view.destination.target) ? "no-password" : null;
  }

  /** Like `findBlocker`, for a failover that finds the session idle. Returns "kept" if no reason is known. Spec: KEEP-8 */
  predictFailover(isPasswordMissing: IsPasswordMissing): CutReason | "kept" {
    return this.findBlocker(isPasswordMissing) ?? this.#kept.snapshotBlocker ?? "kept";
  }

  get #destination(): Destination | null {
    return (this.#controls.session() ?? this.#controls.talk())?.destination ?? null;
  }

  get user(): string {
    return this.#kept.keeper.user;
  }

  get catalogKey(): string | null {
    const key = this.hasLoggedIn ? this.#kept.keeper.catalogKey : null;
    return key && `${this.#destination?.target.member} ${key}`;
  }

  /**
   * Reads the catalog on a separate connection, so that the client is not blocked. If this fails ahead of a switch, the
   * first save reads the catalog. Spec: KEEP-7
   */
  readCatalog(signal: AbortSignal, purpose: CatalogPurpose = "switch"): Promise<CatalogOutcome> {
    const read = async (): Promise<CatalogOutcome> => {
      const destination = this.#destination;
      const lent = destination && this.catalogKey !== null && (await this.#controls.dialBeside(destination));
      return lent ? this.#kept.readCatalog(lent, { signal, purpose }) : "interrupted";
    };
    return purpose === "switch" ? read() : this.#moves.ownLogins.runOwnLogin(this.#kept.keeper.catalogKey, read);
  }

  get isSnapshotDue(): boolean {
    const { keeper, snapshots, lastTrafficMs } = this.#kept;
    const blocker = keeper.snapshotBlocker;
    if (blocker === null || blocker === "unsynced-commits") return false;
    return snapshots.isDue(this.#context.now(), { lastTrafficMs, mayRepeat: blocker === "not-saved" });
  }

  get isFirstSnapshot(): boolean {
    return this.#kept.snapshots.isFirst;
  }

  get isReadyForSnapshot(): boolean {
    const [view, { keeper }, { gate, isPreparing }] = [this.#controls.session(), this.#kept, this.#context];
    if (!view?.mayPass() || gate.isDraining || isPreparing()) return false;
    return keeper.isIdle && view.session.isQuiet && keeper.mayTakeSnapshot;
  }

  /** Reads the session's state, so that it can survive a failover. Spec: KEEP-8 */
  async takeSnapshot(): Promise<void> {
    if (this.isReadyForSnapshot) await this.#interrupt("snapshot", NOTHING);
  }

  /** Spec: TLS-2 */
  receive(): boolean {
    const [moves, controls] = [this.#moves, this.#controls];
    if (!moves.clientTls || !moves.protocol.receive) return false;
    const reception = new Reception(controls.client.link, moves, controls.client.onEncrypted);
    const onReceived = (): void => {
      controls.hold();
      controls.client.readEarly(reception.end());
      controls.dial();
    };
    const onFailed = (error: unknown): void => {
      if (!(error instanceof LoginRefused)) return void controls.client.stream.destroy();
      moves.logFailure({ step: "login", member: "", why: error.message });
      controls.closeWith(error.errorPacket);
    };
    controls.beginTalk(reception);
    moves.protocol
      .receive(reception.client)
      .then(
        () => controls.talk() === reception && onReceived(),
        (error: unknown) => controls.talk() === reception && onFailed(error),
      )
      .catch(controls.fail);
    return true;
  }

  beforeDial(): "dial" | "stay" | "closed" {
    const facts = { isDormant: this.isDormant, isSwitchPrepared: this.#context.isPreparing() };
    const decision = decideHeld({ ...facts, lostServer: this.#findLostServer() });
    if (decision !== "close") return decision;
    this.#closeOrphan(this.#kept.orphan?.why ?? SERVER_LEFT);
    return "closed";
  }

  #findLostServer(): HeldFacts["lostServer"] {
    const { orphan } = this.#kept;
    if (!orphan) return null;
    if (this.#context.isSuperseded(orphan.server)) return "replaced";
    return this.#context.wasServerSeenAfter(orphan.sinceMs + REPORT_MARGIN_MS) ? "running" : "unknown";
  }

  /** Spec: KEEP-4 */
  mayOpen(destination: Destination): boolean {
    const { from } = this.#kept;
    if (!from || this.#context.mayMove(from, destination)) return true;
    this.#cut("no-handover");
    return false;
  }

  /**
   * If the new primary has all commits of the server on which this session was saved, treats the session as saved on
   * the new primary. This is needed because the next switch may begin before the session is restored. Spec: KEEP-4
   */
  followHandover(): void {
    const [kept, { reachable, mayMove }] = [this.#kept, this.#context];
    const from = kept.from;
    if (from) kept.from = reachable().find((to) => mayMove(from, to)) ?? from;
  }

  wantsServer({ target }: Destination): boolean | null {
    if (!this.#moves.takesPart(target.member)) return false;
    return this.isParked || this.#moves.protocol.handlesLogin(this.#controls.client.early);
  }

  /** Has the keeper relay the client's login, or restore its saved session. */
  takeServer(lent: LentServer, dialledMs: number): void {
    if (!this.isParked) this.#controls.client.stopReadingEarly();
    void this.#talk(this.isParked ? "restore" : "login", lent, dialledMs);
  }

  onPassthrough(): void {
    if (readFirstPacket(this.#controls.client.early).kind === "tls-hello") this.#kept.passthroughReason = "client-tls";
  }

  onEarlyData(isFirst: boolean): void {
    if (isFirst) this.#kept.requestedMs = performance.now();
    if (!this.isParked) return;
    if (isFirst && this.#controls.isHeld()) this.#holdParked();
    if (isFirst && this.#context.gate.isDraining) this.#controls.gated.pass.recordWaiting();
    this.#controls.prioritize();
  }

  /** Called when a switch begins. If it affects this session's server, the session is saved as soon as it is idle. */
  vacate(): void {
    this.#kept.stayReason = null;
    if (this.isDormant) this.#holdParked();
    this.leaveIfIdle();
  }

  /**
   * Saves the session ahead of a switch, if it is idle. A session that is known to be unmovable is left alone, because
   * the switch may still be cancelled. Spec: KEEP-7
   */
  async saveIfIdle(isPasswordMissing: IsPasswordMissing): Promise<void> {
    if (this.findBlocker(isPasswordMissing) === null) await this.#save().catch(this.#controls.fail);
  }

  /**
   * Saves the session if a switch is moving sessions off its server and no request or transaction is open. The saved
   * session can then be restored on another server. Spec: KEEP-2
   */
  readonly leaveIfIdle = (): void => {
    const [view, { gate, isVacated }] = [this.#controls.session(), this.#context];
    if (!view || !this.#kept.mayLeave || !isVacated(view.destination)) return;
    const { pass } = this.#controls.gated;
    pass.recordTraffic(this.#kept.keeper.transaction !== null);
    if (!gate.admits(pass.allowance, () => false)) this.#save().catch(this.#controls.fail);
  };

  /**
   * Saves a session that the gate has let stay, if `request` would begin a transaction. Returns true if the request now
   * waits for the next server. Spec: SWITCH-12
   */
  readonly #leaveBefore = (request: Buffer): boolean => {
    const { gated } = this.#controls;
    if (!this.#context.gate.isOpen || !this.isLeaving || request.length === 0 || gated.isLetIn(request)) return false;
    const before = this.#controls.session();
    this.#save(request).catch(this.#controls.fail);
    const hasLeft = this.#controls.session() !== before;
    if (hasLeft) gated.pass.recordWaiting();
    return hasLeft;
  };

  /** `request` is what the client has sent, and the server has not got. */
  async #save(request = NOTHING): Promise<void> {
    if (!this.hasLoggedIn || !this.#kept.keeper.isIdle || !this.#controls.session()?.session.isQuiet) return;
    clearTimeout(this.#lockTimer);
    const { remainingMs } = this.#locks;
    if (remainingMs > 0) return void (this.#lockTimer = setTimeout(this.leaveIfIdle, remainingMs).unref());
    if (this.#moves.saves.take(this.leaveIfIdle)) await this.#interrupt("save", request);
  }

  /** Stops forwarding, and lets the keeper query the idle session. The client's requests wait meanwhile. */
  async #interrupt(purpose: "save" | "snapshot", request: Buffer): Promise<void> {
    const lent = this.#controls.detach();
    this.#controls.client.readEarly(Buffer.from(request));
    await this.#talk(purpose, lent, null);
  }

  async #talk(purpose: ExchangePurpose, lent: LentServer, dialledMs: number | null): Promise<void> {
    const [controls, { turnEnded, now, acceptProxy }] = [this.#controls, this.#context];
    const { link, early: first, onEncrypted: onLink } = controls.client;
    const exchange = new KeeperExchange({
      ...lent,
      purpose,
      client: purpose === "login" ? { link, first, isLocal: !acceptProxy && isFromThisHost(link.raw), onLink } : null,
      wasEncrypted: this.#kept.wasEncrypted,
      moves: this.#moves,
      // The next waiting clients may dial after the server's first response, because this client controls how long the
      // rest of its login takes.
      onServerData: () => {
        const sinceMs = talk.dialledMs;
        if (purpose !== "login" || sinceMs === null) return;
        talk.dialledMs = null;
        turnEnded(now() - sinceMs);
      },
    });
    const talk: ServerTalk = {
      destination: lent.destination,
      mayPass: lent.mayPass,
      exchange,
      dialledMs,
      isInSession: exchange.isInSession,
      get isWaitingForResponse() {
        return purpose === "login" && talk.dialledMs !== null;
      },
      wake: () => exchange.wake(),
      interrupt: (why) => exchange.interrupt(why),
      cut: () => resetLink(exchange.server.link),
      abandon: () => this.#abandon(talk),
    };
    controls.beginTalk(talk);
    await this.#kept
      .run(exchange)
      .then(
        (outcome) => controls.talk() === talk && this.#onTalkDone(talk, outcome),
        (error: unknown) => controls.talk() === talk && this.#onTalkFailed(talk, error),
      )
      .catch(controls.fail);
  }

  #abandon({ exchange, destination, dialledMs }: ServerTalk): void {
    exchange.end();
    resetLink(exchange.server.link);
    if (exchange.isInSession) this.#context.sessionEnded(destination.target.member);
    else this.#context.openingEnded(destination.target.member);
    if (dialledMs !== null) this.#context.turnEnded(null);
  }

  #onTalkDone({ destination, exchange, dialledMs }: ServerTalk, outcome: "saved" | "continues"): void {
    const [kept, controls] = [this.#kept, this.#controls];
    const { fromServer, fromClient } = exchange.end();
    const server = exchange.server.link;
    if (fromClient) controls.client.early = fromClient;
    this.#moves.changed();
    if (outcome === "saved") {
      server.stream.destroySoon();
      this.#moves.latestSaveMs = this.#context.now();
      this.#park(destination);
      return controls.dial();
    }
    if (!exchange.isInSession) controls.opened(destination, dialledMs);
    const { lastTrafficMs } = kept;
    const hasMoved = !this.#context.isPreparing() && !this.#context.isVacated(destination);
    controls.forward(destination, { server, fromServer, own: kept.resume(hasMoved), ...this.#watchTraffic() });
    // A snapshot is no activity of the client.
    if (exchange.purpose === "snapshot") kept.lastTrafficMs = lastTrafficMs;
  }

  #watchTraffic(): Pick<Forwarding, "edits" | "watcher"> {
    const { keeper } = this.#kept;
    if (!this.hasLoggedIn) return { edits: keeper.filter ?? null };
    const toServer = (chunk: Buffer): Buffer => {
      this.#locks.inspect(chunk);
      return keeper.toServer(chunk);
    };
    return {
      edits: { toServer, toClient: keeper.toClient, ...(keeper.isHolding && { isHolding: keeper.isHolding }) },
      watcher: {
        takesRequest: this.#leaveBefore,
        takesResponse: (chunk) =>
          keeper.isIdle && keeper.announcesCrash?.(chunk) === true && this.outlivesServer(SERVER_LEFT),
        onForwarded: () => {
          this.#kept.lastTrafficMs = this.#context.now();
          this.#isOverdue &&= !keeper.isIdle;
          this.leaveIfIdle();
        },
        buildFinalError: (why) => keeper.buildMidstreamError(why),
      },
    };
  }

  #onTalkFailed({ destination, exchange, dialledMs, mayPass }: ServerTalk, error: unknown): void {
    const [controls, { member }] = [this.#controls, destination.target];
    const why = error instanceof Error ? error.message : String(error);
    if (controls.client.stream.destroyed) return;
    const decision = decideAfterFailure(exchange.purpose, error);
    if (decision === "log-in-again") {
      const { fromClient } = exchange.end();
      exchange.server.link.raw.destroy();
      controls.client.readEarly(fromClient ?? NOTHING);
      return controls.dial();
    }
    if (decision === "try-another") {
      const { fromClient } = exchange.end();
      resetLink(exchange.server.link);
      if (fromClient) controls.client.readEarly(fromClient);
      if (error instanceof ServerUnavailable && error.isDown) this.#context.foundDown(destination);
      return controls.tryAnother(destination, why, dialledMs !== null);
    }
    if (!(error instanceof CannotMove)) this.#moves.logFailure({ step: exchange.purpose, member, why });
    if (decision === "server-lost") {
      this.countCut(destination);
      this.#context.failed(member, why);
      const reason = mayPass() ? SERVER_LEFT : controls.describeEnd(destination);
      return controls.closeWith(this.#kept.keeper.buildCutError(reason));
    }
    if (error instanceof LoginRefused) return controls.closeWith(error.errorPacket);
    this.#cut(error instanceof CannotMove ? error.reason : "failed", exchange.purpose === "login" ? why : null);
  }

  outlivesServer(why: string): boolean {
    const [view, kept, context] = [this.#controls.session(), this.#kept, this.#context];
    if (!view || !this.hasLoggedIn) return false;
    const [{ destination, session }, { keeper }] = [view, kept];
    const mayOutlive = mayOutliveServer({
      keepsInFailover: this.#moves.keepsInFailover,
      isForReaders: context.isForReaders,
      isVacated: context.isVacated(destination),
      isIdle: keeper.isIdle,
      isClientUnaware: session.isClientQuiet && keeper.buildMidstreamError(why) !== null,
      blocker: kept.failoverBlocker,
    });
    if (!mayOutlive) return false;
    this.#controls.dropServer();
    keeper.leaveLostServer();
    kept.orphan = { server: destination, sinceMs: context.now(), why };
    if (why === SERVER_LEFT) context.failed(destination.target.member, "closed by the server");
    this.#controls.client.readEarly();
    this.#park(destination);
    return true;
  }

  #park(from: Destination): void {
    this.#kept.from = from;
    this.#controls.hold();
    this.#context.sessionEnded(from.target.member);
    this.#holdParked();
  }

  /** The hold timeout is longer while the client has sent nothing. The normal one starts with its first request. */
  #holdParked(): void {
    this.#controls.restartHoldTimer(this.isDormant ? DORMANT_EXTRA_HOLD_MS : 0);
  }

  countCut(destination: Destination): void {
    const [kept, { isVacated, isSuperseded, isForReaders, now }] = [this.#kept, this.#context];
    if (isVacated(destination)) return kept.countCut();
    if (isForReaders || !this.#moves.keepsInFailover) return;
    const reason = kept.passthroughReason ?? ((kept.keeper.isIdle && kept.failoverBlocker) || "busy");
    kept.countCut(reason, isSuperseded(destination) ? null : now());
  }

  giveUp(): void {
    this.#moves.logFailure({ step: "restore", member: "", why: "no server within hold_timeout_ms" });
    this.#cut("failed");
  }

  buildMovingError(why: string): Buffer | null {
    return this.isParked || this.#controls.talk()?.isInSession ? this.#kept.keeper.buildMidstreamError(why) : null;
  }

  /** Sends the error that the client would have got when its server was lost. */
  #closeOrphan(why: string): void {
    const kept = this.#kept;
    const last = this.isDormant ? kept.keeper.buildMidstreamError(why) : kept.keeper.buildCutError(why);
    this.#controls.closeWith(last ?? NOTHING);
    kept.from = kept.orphan = null;
  }

  /**
   * Closes the client with an error, because its session cannot move to the next server. If `loginFailure` is given,
   * the error reports that failed login instead. Spec: KEEP-3
   */
  #cut(reason: CutReason, loginFailure: string | null = null): void {
    const kept = this.#kept;
    if (kept.orphan) {
      this.#closeOrphan(`${kept.orphan.why}, and some sessions cannot continue on another: ${CUT_REASONS[reason]}`);
      return kept.countCut(reason);
    }
    if (loginFailure === null) kept.countCut(reason);
    const text =
      loginFailure === null
        ? `the connector cannot keep some sessions in a switch: ${CUT_REASONS[reason]}`
        : `the connector could not pass the login on: ${loginFailure}`;
    this.#controls.closeWith(kept.keeper.buildCutError(text));
  }

  close(): void {
    this.#kept.close();
  }
}
