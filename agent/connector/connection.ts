/**
 * The state machine of one client connection, from accept to close.
 *
 * In `held` the client waits for a server. In `opening` a server has been dialled but has not responded. In `session`
 * the client is bound to one server. In `cancelling` a cancel request is relayed to the servers. In `refusing` the
 * client is told why it cannot be served.
 *
 * Until the server's first byte is forwarded, the client's bytes are buffered and another server can be tried. After
 * that, bytes pass only under a proof: a time-limited confirmation that the server is still right for this port. The
 * session pauses without one, and is cut when a newer route replaces its server.
 *
 * With `keep_sessions` there is also `talking`, in which the keeper (the protocol-specific code that moves a session)
 * exchanges its own messages with the server to log in, save or restore the session. A saved client is `held` again,
 * and then restored on the next server. If the connector terminates TLS, a client may start in `received`, for the
 * handshake. An idle session whose server is lost is `held` too, if it has a snapshot of its state.
 */
import type { LookupFunction, Socket } from "node:net";
import { NOT_KEPT } from "#shared/domain/cut-forecast.ts";
import { CUT_REASONS, type CutReason } from "#shared/domain/kept-sessions.ts";
import type { MemberName } from "#shared/domain/names.ts";
import { NOTHING } from "./bytes.ts";
import { Attempt, type AttemptOptions } from "./attempt.ts";
import { isBeginRequest } from "./begin-request.ts";
import type { Carrier } from "./carrier/carrier.ts";
import type { DrainGate } from "./drain-gate.ts";
import { DrainPass } from "./drain-pass.ts";
import { sendCancel } from "./keep/cancel-request.ts";
import { readFirstPacket } from "./first-packet.ts";
import { completeCancelLater } from "./keep/cancels.ts";
import { ChannelClosed, type Link } from "./keep/channel.ts";
import { isFromThisHost } from "./keep/client-tls.ts";
import { REPORT_MARGIN_MS } from "./keep/ended-sessions.ts";
import type { CatalogOutcome, CatalogPurpose } from "./keep/keeper.ts";
import type { IsPasswordMissing } from "./keep/missing-passwords.ts";
import { KeptSession, type ExchangePurpose, KeeperExchange } from "./keep/kept-session.ts";
import type { Moves } from "./keep/moves.ts";
import { RecentLocks, takesLock } from "./keep/recent-locks.ts";
import { Reception } from "./keep/reception.ts";
import { TerminationDetector } from "./termination-detector.ts";
import { proxyHeader } from "./proxy-protocol.ts";
import type { ReadOnlyFilter, SessionEnds, WireProtocol } from "./protocol/wire-protocol.ts";
import { closeWith, closeNowWith, type ClientError } from "./refusal.ts";
import type { Destination, RouteChange } from "#shared/core/connector/route-rules.ts";
import { resetLink, SERVER_LEFT, Session } from "./session.ts";
import { RestartLogin, CannotMove, LoginRefused, ServerUnavailable } from "./keep/errors.ts";
import { reportFault } from "../process/faults.ts";

/**
 * Whether to send servers the client's address with the PROXY protocol. A number means yes, and gives the port to
 * connect to on their hosts.
 */
export type SendProxy = boolean | number;

/**
 * How much longer than the hold timeout a saved session may wait if its client has sent nothing. The switch may still
 * have to save other sessions.
 */
const DORMANT_EXTRA_HOLD_MS = 60_000;

/** The queries and notifications that a connection directs at the listener that accepted it. */
export interface ConnectionContext {
  protocol: WireProtocol;
  now: () => number;
  holdTimeoutMs: number;
  dialTimeoutMs: number;
  lookup: LookupFunction | undefined;
  sendProxy: SendProxy;
  acceptProxy: boolean;
  isForReaders: boolean;
  /** Returns the forwarding thread that may take over a new session's traffic, or null if there is none. */
  nextCarrier: () => Carrier | null;
  /**
   * The state shared by all sessions whose logins the connector takes part in. Null if neither `keep_sessions` nor
   * `server_tls` requires that.
   */
  moves: Moves | null;
  /**
   * Returns the server to dial now, skipping the members in `tried`, or null if there is none. `isMoving` is true for a
   * saved session, and `isLetIn` if the gate admits the client.
   */
  nextDestination: (
    tried: ReadonlySet<MemberName>,
    client: { isMoving: boolean; isLetIn: boolean },
  ) => Destination | null;
  gate: DrainGate;
  /** Whether a switch is about to end the sessions on this destination. */
  isVacated: (destination: Destination) => boolean;
  /** Whether a switch is being prepared: idle sessions are being saved, but new clients do not have to wait yet. */
  isPreparing: () => boolean;
  /** Whether a session saved on `from` may continue on `to` without its client noticing. */
  mayMove: (from: Destination, to: Destination) => boolean;
  /**
   * Moves a saved session ahead of the idle ones in the queue for being restored, because its client has sent a
   * request.
   */
  prioritize: (connection: Connection) => void;
  /** The servers where a session of this port may be open now. */
  reachable: () => Destination[];
  /**
   * Whether bytes may be forwarded to and from this destination right now, that is, whether the route's proof for it is
   * still valid.
   */
  covers: (destination: Destination) => boolean;
  /** Returns for how many more milliseconds `covers` stays true, unless a new route arrives. */
  coveredForMs: (destination: Destination) => number;
  isSuperseded: (destination: Destination) => boolean;
  /** Whether the server of the current route is known to have been running after `ms`. */
  wasServerSeenAfter: (ms: number) => boolean;
  refusal: () => ClientError;
  /** A server could not be reached, or ended a session that its client had not ended. */
  failed: (member: MemberName, why: string) => void;
  /** Reports that no server is running at this destination. */
  foundDown: (destination: Destination) => void;
  /** The server closed a brand-new session cleanly. It either refused the login, or was killed at that moment. */
  endedEarly: () => void;
  openingBegan: (member: MemberName) => void;
  openingEnded: (member: MemberName) => void;
  /**
   * Returns how much longer the client may wait after its hold timeout, because other clients are being saved or
   * admitted first.
   */
  turnWaitMs: (connection: Connection) => number;
  /**
   * A client that dialled now has a session, is held again or has gone, so the next waiting clients may dial.
   * `responseMs` is the server's response time, or null if it did not respond.
   */
  turnEnded: (responseMs: number | null) => void;
  sessionBegan: (member: MemberName) => void;
  sessionEnded: (member: MemberName) => void;
  refused: () => void;
  closed: (connection: Connection) => void;
}

type ConnectionPhase =
  | { kind: "received"; reception: Reception }
  /** `retry` is null while there is no server to dial. In that case only a new route starts an attempt. */
  | { kind: "held"; retry: NodeJS.Timeout | null }
  /** `sent` is the number of early bytes already written to the server, through `filter`. */
  | {
      kind: "opening";
      destination: Destination;
      attempt: Attempt;
      sent: number;
      filter: ReadOnlyFilter | null;
      sinceMs: number;
    }
  /**
   * `dialledMs` is when the server was dialled. It becomes null once `turnEnded` has let the next waiting clients dial,
   * and is always null for a save.
   */
  | { kind: "talking"; destination: Destination; talk: KeeperExchange; kept: KeptSession; dialledMs: number | null }
  | { kind: "session"; destination: Destination; session: Session }
  /** `waits` maps each server that has not handled the cancel request yet to a function that stops waiting for it. */
  | { kind: "cancelling"; waits: Map<Destination, () => void> }
  | { kind: "refusing" }
  | { kind: "closed" };

type PhaseOf<K extends ConnectionPhase["kind"]> = Extract<ConnectionPhase, { kind: K }>;

const RETRY_MS = 100;
/** The time that a login is assumed to take at most, from the server's first response. */
const LOGIN_MS = 1_000;
const SUPERSEDED = "its server is no longer the one for this port";
const STOPPING = "the connector is stopping, or was set offline";
/** Larger than any startup packet. If a client sends more than this before the server responds, reading pauses. */
const MAX_EARLY_BYTES = 65_536;

export class Connection {
  readonly acceptedMs: number;
  readonly pass: DrainPass;
  /** Replaced when the connector terminates the client's TLS. */
  #link: Link;
  readonly #context: ConnectionContext;
  /** Null unless the servers expect the PROXY protocol. */
  readonly #proxyHeader: Buffer | null;
  readonly #kept: KeptSession | null;
  readonly #locks: RecentLocks;
  /** Saves the session when its locks are no longer waited for. */
  #lockTimer: NodeJS.Timeout | undefined;
  #holdTimer: NodeJS.Timeout;
  #phase: ConnectionPhase = { kind: "held", retry: null };
  #early: Buffer = NOTHING;
  #hasHoldTimedOut = false;
  #isOverdue = false;
  /** Members that have failed in this round of attempts, and that the next attempt skips. */
  readonly #tried = new Set<MemberName>();

  /**
   * Takes ownership of `client`, which must allow half-open connections. Nothing may have been read from it yet, except
   * a load balancer's PROXY header, which is passed as `received`.
   */
  constructor(client: Socket, context: ConnectionContext, received: Buffer | null = null) {
    this.#link = { raw: client, stream: client };
    this.#context = context;
    this.acceptedMs = context.now();
    this.pass = new DrainPass(context.gate, context.now);
    this.#locks = new RecentLocks(context.now);
    this.#proxyHeader = context.sendProxy === false ? null : (received ?? proxyHeader(client));
    this.#holdTimer = setTimeout(this.#onHoldTimeout, context.holdTimeoutMs);
    client.on("error", ignoreError);
    client.once("close", this.#onClientClosed);
    this.#kept = context.moves && new KeptSession(context.moves, this.#createSessionEnds(), context.now());
    if (this.#receive()) return;
    client.on("data", this.#onEarlyData).once("end", this.#onEarlyEnd);
    this.#dial();
  }

  /**
   * Starts the TLS negotiation with the client. Returns false if the connector does not terminate TLS, or if the
   * protocol needs a server first. Spec: TLS-2
   */
  #receive(): boolean {
    const { moves } = this.#context;
    if (!moves?.clientTls || !moves.protocol.receive) return false;
    const reception = new Reception(this.#link, moves, this.#onEncrypted);
    const phase = { kind: "received", reception } as const;
    this.#phase = phase;
    moves.protocol
      .receive(reception.client)
      .then(
        () => this.#phase === phase && this.#onReceived(reception),
        (error: unknown) => this.#phase === phase && this.#onReceiveFailed(error),
      )
      .catch(this.#fail);
    return true;
  }

  #onReceived(reception: Reception): void {
    this.#phase = { kind: "held", retry: null };
    this.#readEarly(reception.end());
    this.#dial();
  }

  #onReceiveFailed(error: unknown): void {
    if (!(error instanceof LoginRefused)) return void this.#client.destroy();
    this.#context.moves?.logFailure({ step: "login", member: "", why: error.message });
    this.#closeWith(error.errorPacket);
  }

  /** The stream for all client traffic: the TLS stream if there is one, otherwise the raw socket. */
  get #client(): Socket {
    return this.#link.stream;
  }

  readonly #onEncrypted = (link: Link): void => {
    this.#client.off("close", this.#onClientClosed);
    this.#link = link;
    this.#client.once("close", this.#onClientClosed);
  };

  get phase(): ConnectionPhase["kind"] {
    return this.#phase.kind;
  }

  /** Whether the client's login has been sent to a server that has not responded yet. */
  get isWaitingForResponse(): boolean {
    const phase = this.#phase;
    if (phase.kind === "talking") return phase.talk.purpose === "login" && phase.dialledMs !== null;
    return phase.kind === "opening" && phase.sent > 0;
  }

  /** Whether the session is saved and not yet restored. */
  get isParked(): boolean {
    return this.#kept !== null && this.#kept.from !== null;
  }

  /** Whether the session is saved and not yet restored, and its client has sent nothing since the save. */
  get isDormant(): boolean {
    return this.isParked && this.#early.length === 0;
  }

  /** Whether the session has lost its server, and waits to be restored from its snapshot. */
  get isOrphan(): boolean {
    return !!this.#kept?.orphan;
  }

  /** When the session last forwarded bytes. */
  get lastTrafficMs(): number {
    return this.#kept?.lastTrafficMs ?? 0;
  }

  get idleMs(): number {
    return this.#context.now() - this.lastTrafficMs;
  }

  get isOverdue(): boolean {
    return this.#isOverdue && this.#phase.kind === "session";
  }

  /**
   * Marks a reader whose transaction or statement has used up its time to finish, so that the switch does not wait for
   * it again. Other sessions are never marked, and the mark is cleared when the reader becomes idle. Spec: KEEP-7
   */
  setOverdue(isOverdue: boolean): void {
    this.#isOverdue =
      isOverdue && this.#context.isForReaders && this.#kept?.passthroughReason === null && !this.#kept.keeper.isIdle;
  }

  get catalogKey(): string | null {
    const key = this.#kept?.passthroughReason === null ? this.#kept.keeper.catalogKey : null;
    return key && `${this.destination?.target.member} ${key}`;
  }

  /**
   * Reads the catalog on a separate connection, so that the client is not blocked. If this fails ahead of a switch, the
   * first save reads the catalog. Spec: KEEP-7
   */
  async readCatalog(signal: AbortSignal, purpose: CatalogPurpose = "switch"): Promise<CatalogOutcome> {
    const [{ destination, catalogKey }, kept] = [this, this.#kept];
    if (!destination || !kept || catalogKey === null) return "interrupted";
    const dialled = await new Promise<ReturnType<Attempt["handOver"]> | null>((resolve) => {
      const onConnected = (): void => resolve(attempt.handOver());
      const attempt = this.#startAttempt(destination, {
        onConnected,
        onResponse: () => {},
        onFailed: () => resolve(null),
      });
    });
    if (!dialled) return "interrupted";
    const raw = dialled.server.on("error", ignoreError);
    const mayPass = (): boolean => this.#context.covers(destination);
    return kept.readCatalog(
      { destination, server: { link: { raw, stream: raw }, first: dialled.response }, mayPass },
      { signal, purpose },
    );
  }

  /**
   * Saves the session ahead of a switch, if it is idle. A session that is known to be unmovable is left alone, because
   * the switch may still be cancelled. Spec: KEEP-7
   */
  async saveIfIdle(isPasswordMissing: IsPasswordMissing): Promise<void> {
    if (this.findBlocker(isPasswordMissing) === null) await this.#save().catch(this.#fail);
  }

  get isSnapshotDue(): boolean {
    const [kept, { lastTrafficMs }] = [this.#kept, this];
    const blocker = kept?.keeper.snapshotBlocker ?? null;
    if (!kept || blocker === null || blocker === "unsynced-commits") return false;
    return kept.snapshots.isDue(this.#context.now(), { lastTrafficMs, mayRepeat: blocker === "not-saved" });
  }

  get isReadyForSnapshot(): boolean {
    const [phase, kept, { covers, gate, isPreparing }] = [this.#phase, this.#kept, this.#context];
    if (phase.kind !== "session" || !kept || !covers(phase.destination) || gate.isDraining || isPreparing())
      return false;
    return kept.keeper.isIdle && phase.session.isQuiet && kept.keeper.mayTakeSnapshot;
  }

  /** Reads the session's state, so that it can survive a failover. Spec: KEEP-8 */
  async takeSnapshot(): Promise<void> {
    const [phase, kept] = [this.#phase, this.#kept];
    if (phase.kind !== "session" || !kept || !this.isReadyForSnapshot) return;
    kept.snapshots.recordTaken(this.#context.now());
    await this.#interrupt(phase, { purpose: "snapshot", kept, request: NOTHING });
  }

  /** Whether a switch wants the session off its server, and the session may still be able to move. */
  get isLeaving(): boolean {
    const phase = this.#phase;
    if ((phase.kind !== "talking" && phase.kind !== "session") || this.isOverdue) return false;
    return this.#context.isVacated(phase.destination) && (phase.kind === "talking" || this.#kept?.mayLeave === true);
  }

  /** How long the transaction or lock has been idle that keeps this session from leaving. Null if there is none. */
  get transactionIdleMs(): number | null {
    if (this.#phase.kind !== "session" || !this.#kept || !this.isLeaving) return null;
    const { transaction, isIdle } = this.#kept.keeper;
    if (transaction === null && this.#locks.remainingMs === 0) return null;
    return transaction === "idle" || isIdle ? this.idleMs : 0;
  }

  /** Whether a round of a switch has let this client in, and it still waits for its server's first response. */
  get isEntering(): boolean {
    if (this.pass.allowance !== "transaction") return false;
    return this.#phase.kind === "held" || this.#phase.kind === "opening" || this.isParked || this.isWaitingForResponse;
  }

  /** Whether the client is held although it wants to log in or has sent a request. */
  get isWaiting(): boolean {
    return this.#phase.kind === "held" && !this.isDormant;
  }

  /** Called when a round of a switch begins. Spec: SWITCH-12 */
  onRound(): void {
    this.pass.countRound();
    if (this.#phase.kind === "session") this.onRoute("renewed");
  }

  /** Holds a client again that has sent its server nothing yet, and saves an idle session. */
  onGateClosed(): void {
    const phase = this.#phase;
    // A session that cannot move keeps its allowance, because its login may not be complete yet.
    const isPassingThrough = phase.kind === "session" && !this.isLeaving;
    if (this.pass.allowance === "transaction" && !isPassingThrough) this.pass.allowance = "statements";
    if (phase.kind === "opening" && phase.sent === 0) this.#runGuarded(() => this.#dial());
    else this.#leaveIfIdle();
  }

  /** Whether the gate lets `request`, the client's next bytes, through to the server that a switch is leaving. */
  #isLetIn(request: Buffer): boolean {
    const beginsTransaction = (): boolean =>
      this.#kept?.keeper.beginsImplicitly === true || isBeginRequest(request) || takesLock(request);
    return this.#context.gate.admits(this.pass.allowance, beginsTransaction);
  }

  /** Whether a switch is about to terminate this session, because the connector cannot move it. */
  get #awaitsTermination(): boolean {
    const { gate, isForReaders, moves } = this.#context;
    return gate.isDraining && !isForReaders && !(moves?.keepsSessions && this.#kept?.passthroughReason === null);
  }

  #nextDestination(): Destination | null {
    const isLetIn = !this.isDormant && this.#isLetIn(this.#early);
    if (isLetIn && this.#context.gate.isOpenToAll) this.pass.allowTransaction();
    return this.#context.nextDestination(this.#tried, { isMoving: this.isParked, isLetIn });
  }

  /**
   * Returns why a switch would cut the session, as far as is known without querying the server. Returns null if no
   * reason is known, or there is no session. Spec: KEEP-6
   */
  findBlocker(isPasswordMissing: IsPasswordMissing): CutReason | typeof NOT_KEPT | null {
    const [phase, kept] = [this.#phase, this.#kept];
    if (phase.kind !== "session" || !phase.session.isClientOpen) return null;
    if (!kept?.moves.keepsSessions) return NOT_KEPT;
    const { blocker } = kept;
    // A busy session is not expected to be cut, because a switch gives sessions time to become idle.
    if (blocker !== null && blocker !== "busy") return blocker;
    const account = kept.keeper.passwordFileAccount;
    return account && isPasswordMissing(account, phase.destination.target) ? "no-password" : null;
  }

  /** Like `findBlocker`, for a failover that finds the session idle. Returns "kept" if no reason is known. Spec: KEEP-8 */
  predictFailover(isPasswordMissing: IsPasswordMissing): CutReason | "kept" | null {
    if (this.#phase.kind !== "session" || !this.#phase.session.isClientOpen) return null;
    const blocker = this.findBlocker(isPasswordMissing) ?? this.#kept?.keeper.snapshotBlocker ?? "kept";
    return blocker === NOT_KEPT ? null : blocker;
  }

  /** The server that is being dialled or used, or null if there is none. */
  get destination(): Destination | null {
    const phase = this.#phase;
    return "destination" in phase ? phase.destination : null;
  }

  /** Called when the route has changed, or when its validity has been extended. Spec: DOOR-3 */
  onRoute(change: Exclude<RouteChange, "ignored">): void {
    this.#runGuarded(() => this.#followRoute(change));
  }

  #followRoute(change: Exclude<RouteChange, "ignored">): void {
    const phase = this.#phase;
    switch (phase.kind) {
      case "held":
        if (change === "changed" || phase.retry === null) this.#dial();
        return;
      case "opening":
        if (this.#context.isSuperseded(phase.destination)) this.#dial();
        else this.#feed();
        return;
      case "talking":
        if (this.#context.isSuperseded(phase.destination)) phase.talk.interrupt("superseded");
        else phase.talk.wake();
        return;
      case "session":
        if (!this.#context.isSuperseded(phase.destination)) phase.session.advance();
        else if (!this.#outliveServer(SUPERSEDED)) this.destroy();
        return;
      case "cancelling":
        for (const [destination, end] of phase.waits) if (this.#context.isSuperseded(destination)) end();
        return;
      case "received":
      case "refusing":
      case "closed":
    }
  }

  /**
   * If the new primary has all commits of the server on which this session was saved, treats the session as saved on
   * the new primary. This is needed because the next switch may begin before the session is restored. Spec: KEEP-4
   */
  followHandover(): void {
    const [kept, { reachable, mayMove }] = [this.#kept, this.#context];
    const from = kept?.from;
    if (from) kept.from = reachable().find((to) => mayMove(from, to)) ?? from;
  }

  /**
   * Called when the route has been expired for the whole hold timeout. Cuts a session, or refuses a waiting client.
   * Spec: DOOR-5
   */
  onProofTimeout(): void {
    if (this.#phase.kind === "session") this.destroy();
    else if (this.#phase.kind === "talking") this.#phase.talk.interrupt("no proof came");
    else if (this.#phase.kind === "opening") this.#refuse();
  }

  /**
   * Called when a switch begins. If the switch affects this session's server, the session is saved as soon as it is
   * idle. Spec: KEEP-2
   */
  vacate(): void {
    if (this.#kept) this.#kept.stayReason = null;
    if (this.isDormant) this.#holdParked();
    this.#watchForTermination();
    this.#leaveIfIdle();
  }

  #watchForTermination(): void {
    const phase = this.#phase;
    if (phase.kind !== "session" || !this.#context.isVacated(phase.destination)) return;
    phase.session.watch(new TerminationDetector(this.#kept?.passthroughReason === "client-tls", this.#context.now));
  }

  /** Refuses the connection if it is waiting for a server. */
  stopWaiting(): void {
    if (this.#phase.kind === "received") this.#hasHoldTimedOut = true;
    if (!this.isParked && (this.#phase.kind === "held" || this.#phase.kind === "opening")) this.#refuse();
  }

  /** Ends both sides at once. Spec: DOOR-3 */
  destroy(): void {
    this.#runGuarded(() => this.#end());
  }

  #runGuarded(work: () => void): void {
    try {
      work();
    } catch (error) {
      this.#fail(error);
    }
  }

  /**
   * After an unexpected error the session's state is unknown, so the connection is closed without a message. Other
   * clients are not affected. Spec: PROC-1
   */
  readonly #fail = (error: unknown): void => {
    reportFault("a session, which is closed", error);
    this.#client.destroy();
    if (this.#phase.kind === "session") this.#phase.session.resetServer();
  };

  #end(): void {
    const phase = this.#phase;
    if (phase.kind === "talking") resetLink(phase.talk.server.link);
    if (phase.kind === "session") {
      if (phase.session.isClientOpen || phase.session.isTerminatedByServer) this.#countCut(phase.destination);
      phase.session.resetServer();
      return phase.session.closeClient(this.#describeEnd(phase.destination));
    }
    const isMoving = this.isParked || (phase.kind === "talking" && phase.talk.isInSession);
    const last = isMoving && phase.kind !== "refusing" && this.#kept?.keeper.buildMidstreamError(STOPPING);
    if (last && this.#client.writable) this.#closeWith(last, closeNowWith);
    else this.#client.destroy();
  }

  #describeEnd(destination: Destination): string {
    if (this.#context.isSuperseded(destination)) return SUPERSEDED;
    return this.#context.covers(destination) ? STOPPING : "its server is not known to be in service any more";
  }

  #dial(): void {
    if (this.#relayCancel()) return;
    this.#leavePhase();
    this.#tried.clear();
    const orphan = this.#kept?.orphan;
    const awaitsFailover = !!orphan && !this.#context.isSuperseded(orphan.server);
    // A server that has outlived the session has ended it on purpose, as with KILL.
    if (awaitsFailover && this.#context.wasServerSeenAfter(orphan.sinceMs + REPORT_MARGIN_MS))
      return this.#closeOrphan(orphan.why);
    const staysSaved = awaitsFailover || (this.isDormant && this.#context.isPreparing());
    const destination = staysSaved ? null : this.#nextDestination();
    if (destination) {
      this.#open(destination);
      return;
    }
    this.#phase = { kind: "held", retry: null };
    if (this.#context.gate.isDraining && this.isWaiting && !this.pass.arrival) this.pass.recordWaiting();
    if (this.#hasHoldTimedOut) this.#refuse();
  }

  #open(destination: Destination): void {
    const from = this.#kept?.from;
    if (from && !this.#context.mayMove(from, destination)) return this.#cut("no-handover");
    const attempt = this.#startAttempt(destination, {
      onConnected: () => this.#feed(),
      onResponse: () => this.#feed(),
      onFailed: (why, isDown) => {
        if (isDown) this.#context.foundDown(destination);
        this.#onAttemptFailed(destination.target.member, why);
      },
    });
    const filter = destination.isFallback ? this.#context.protocol.readOnly(this.#createSessionEnds()) : null;
    this.#phase = { kind: "opening", destination, attempt, sent: 0, filter, sinceMs: this.#context.now() };
    this.#context.openingBegan(destination.target.member);
  }

  #createSessionEnds(): SessionEnds {
    return {
      isReader: this.#context.isForReaders,
      wakeClient: () => {
        if (this.#phase.kind === "session") this.#phase.session.wakeClient();
      },
      refuse: (error) => {
        this.#client.write(error);
        this.#client.destroySoon();
      },
    };
  }

  #startAttempt(
    { target }: Destination,
    events: Pick<AttemptOptions, "onConnected" | "onResponse" | "onFailed">,
  ): Attempt {
    const { sendProxy, dialTimeoutMs, lookup, protocol } = this.#context;
    return new Attempt({
      target: typeof sendProxy === "number" ? { ...target, port: sendProxy } : target,
      proxyHeader: this.#proxyHeader,
      dialTimeoutMs,
      lookup,
      protocol,
      ...events,
    });
  }

  /**
   * Sends the client's cancel request to every server that may have the session. Only the right server knows the key,
   * and the others ignore it. Returns false if this is not a cancel request, or if no server is reachable now.
   * Spec: DOOR-4
   */
  #relayCancel(): boolean {
    if (this.isParked || !this.#context.protocol.isCancel(this.#early)) return false;
    const request = this.#context.moves?.protocol.translateCancel(this.#early) ?? this.#early;
    const destinations = this.#context.reachable();
    if (destinations.length === 0) return false;
    const markDone = this.#context.moves?.protocol.recordCancel?.(this.#early) ?? (() => {});
    this.#leavePhase();
    this.#stopReadingEarly();
    const waits = new Map<Destination, () => void>();
    this.#phase = { kind: "cancelling", waits };
    for (const destination of destinations) {
      // A server closes the connection once it has handled the cancel request. Drivers wait for that close, so that the
      // request cannot hit their next statement.
      let abandon = (): void => attempt.abandon();
      const end = (): void => {
        abandon();
        waits.delete(destination);
        if (waits.size > 0) return;
        if (this.#hasHoldTimedOut || this.#client.destroyed) completeCancelLater(markDone);
        else markDone();
        this.#client.destroySoon();
      };
      const sendRequest = (): void => {
        const { moves, covers } = this.#context;
        const mayPass = (): boolean => covers(destination);
        if (moves) abandon = sendCancel(attempt, { request, target: destination.target, moves, mayPass, onEnd: end });
        else if (mayPass()) attempt.write(request);
        else end();
      };
      const attempt = this.#startAttempt(destination, { onConnected: sendRequest, onResponse: end, onFailed: end });
      waits.set(destination, end);
    }
    return true;
  }

  /** Tries another server immediately. The client waits for `RETRY_MS` only after all servers have failed. */
  #onAttemptFailed(member: MemberName, why: string, hasTurn = true): void {
    this.#phase = { kind: "held", retry: null };
    this.#context.openingEnded(member);
    this.#context.failed(member, why);
    this.#tried.add(member);
    const next = this.#hasHoldTimedOut ? null : this.#nextDestination();
    if (next) {
      this.#open(next);
      return;
    }
    this.#phase = { kind: "held", retry: setTimeout(() => this.#dial(), RETRY_MS) };
    if (hasTurn) this.#context.turnEnded(null);
    if (this.#hasHoldTimedOut) this.#refuse();
  }

  readonly #feed = (): void => this.#runGuarded(() => this.#advanceOpening());

  /**
   * Advances the `opening` phase as far as possible. Each step needs a route that is still valid, and some need the
   * client's bytes or the server's response. Spec: DOOR-4
   */
  #advanceOpening(): void {
    if (this.#relayCancel()) return;
    const phase = this.#phase;
    if (phase.kind !== "opening" || !phase.attempt.isConnected || !this.#context.covers(phase.destination)) return;
    const kept = phase.sent > 0 ? null : this.#kept;
    const isHandledByKeeper = kept === null ? false : this.isParked || kept.moves.protocol.handlesLogin(this.#early);
    if (isHandledByKeeper === null && !phase.attempt.hasResponded) return;
    if (kept && isHandledByKeeper !== false) return this.#beginKept(phase, kept);
    const resendable = this.#context.protocol.resendable(this.#early);
    if (phase.attempt.hasResponded || resendable === "never") {
      this.#beginSession(phase);
      return;
    }
    if (resendable === phase.sent) return;
    const bytes = this.#early.subarray(phase.sent, resendable);
    phase.attempt.write(phase.filter?.toServer(bytes) ?? bytes);
    phase.sent = resendable;
  }

  #beginSession({ destination, attempt, sent, filter, sinceMs }: PhaseOf<"opening">): void {
    const { server, response } = attempt.handOver();
    server.on("error", ignoreError);
    if (this.#kept && readFirstPacket(this.#early).kind === "tls-hello") this.#kept.passthroughReason = "client-tls";
    this.#early = this.#early.subarray(sent);
    this.#opened(destination, sinceMs);
    this.#startForwarding(destination, {
      server: { raw: server, stream: server },
      fromServer: response,
      edits: filter,
    });
  }

  /**
   * Records that the client now has a session, and lets the next waiting clients dial. `dialledMs` is when this client
   * dialled, or null if the next clients have been let in already.
   */
  #opened({ target: { member } }: Destination, dialledMs: number | null): void {
    clearTimeout(this.#holdTimer);
    this.#context.openingEnded(member);
    this.#context.sessionBegan(member);
    if (dialledMs !== null) this.#context.turnEnded(this.#context.now() - dialledMs);
  }

  /**
   * Starts forwarding, beginning with the bytes that are already buffered. `own` holds the connector's own messages to
   * the client, which go first. Spec: DOOR-2
   */
  #startForwarding(
    destination: Destination,
    passed: { server: Link; fromServer: Buffer; own?: Buffer; edits: ReadOnlyFilter | null },
  ): void {
    const { server, fromServer, own = NOTHING, edits } = passed;
    const { nextCarrier, covers, coveredForMs, isVacated, now } = this.#context;
    const { toClient, isHolding } = edits ?? {};
    const toServer =
      edits &&
      ((chunk: Buffer): Buffer => {
        this.#locks.inspect(chunk);
        return edits.toServer(chunk);
      });
    this.#stopReadingEarly();
    let [greeting, first]: [Buffer, Buffer] = [NOTHING, NOTHING];
    // If a filter throws, the session is still created, so that it is closed and counted like any other.
    this.#runGuarded(() => {
      greeting = Buffer.concat([own, toClient?.(fromServer) ?? fromServer]);
      first = toServer?.(this.#early) ?? this.#early;
    });
    this.#early = NOTHING;
    const carrier = nextCarrier();
    const sinceMs = now();
    const session = new Session({
      client: this.#client,
      server,
      toServer: {
        first,
        edit: toServer ? (chunk) => (this.#leaveBefore(chunk) ? NOTHING : toServer(chunk)) : undefined,
        isHolding,
      },
      toClient: {
        first: greeting,
        edit: toClient && ((chunk) => (this.#outlivesCrash(chunk) ? NOTHING : toClient(chunk))),
      },
      hasLoggedIn: this.#kept?.passthroughReason === null,
      mayForward: () => covers(destination),
      mayForwardRequest: (request) => this.pass.mayPassThrough(request, this.#awaitsTermination),
      // During a switch the carrier thread gets no time to forward, so it hands the traffic back. The connector must
      // see how the session ends.
      lending: carrier && {
        carrier,
        provedForMs: () => (isVacated(destination) || this.#awaitsTermination ? 0 : coveredForMs(destination)),
      },
      onForwarded: this.#kept?.passthroughReason === null ? this.#onForwarded : undefined,
      buildFinalError: (why) =>
        this.#kept?.passthroughReason === null ? this.#kept.keeper.buildMidstreamError(why) : null,
      onServerLeft: (how) => this.#onServerLeft(destination, { how, ageMs: now() - sinceMs }),
      outlivesServer: () => this.#outliveServer(SERVER_LEFT),
      onFault: this.#fail,
      onServerClosed: () => {
        if (session.isTerminatedByServer) this.#countCut(destination);
        this.#closeIfDone();
      },
    });
    this.#phase = { kind: "session", destination, session };
    this.#watchForTermination();
    session.advance();
  }

  /**
   * Reports that the server ended a session, normally as a failure of the server. A clean close counts too, because the
   * kernel also closes the sockets of a killed process.
   *
   * The exception is a clean close during the login, which may be a healthy server's refusal. Under TLS the connector
   * cannot read that refusal, so it decides by the session's age. If the server was in fact killed, older sessions and
   * the next new connection reveal that at once.
   */
  #onServerLeft(destination: Destination, { how, ageMs }: { how: "closed" | "reset"; ageMs: number }): void {
    this.#countCut(destination);
    const hasLoggedIn = this.#kept?.passthroughReason === null;
    if (how === "closed" && ageMs < LOGIN_MS && !hasLoggedIn) this.#context.endedEarly();
    else this.#context.failed(destination.target.member, `${how} by the server`);
  }

  #countCut(destination: Destination): void {
    const [kept, { isVacated, isSuperseded, isForReaders, now }] = [this.#kept, this.#context];
    if (isVacated(destination)) return kept?.countCut();
    if (isForReaders || !kept?.moves.keepsInFailover) return;
    const reason = kept.passthroughReason ?? ((kept.keeper.isIdle && kept.failoverBlocker) || "busy");
    kept.countCut(reason, isSuperseded(destination) ? null : now());
  }

  #outlivesCrash(chunk: Buffer): boolean {
    const keeper = this.#kept?.keeper;
    return keeper?.isIdle === true && keeper.announcesCrash?.(chunk) === true && this.#outliveServer(SERVER_LEFT);
  }

  /**
   * Keeps the client of an idle session whose server is gone, if its snapshot is still true. The client is held until a
   * route shows whether a failover has lost nothing. Returns false if the session must end instead. Spec: KEEP-8
   */
  #outliveServer(why: string): boolean {
    const [phase, kept, context] = [this.#phase, this.#kept, this.#context];
    if (phase.kind !== "session" || !kept?.moves.keepsInFailover || context.isForReaders) return false;
    // A switch counts on the sessions that it ends being gone.
    if (context.isVacated(phase.destination)) return false;
    const { keeper } = kept;
    // A server that has announced the end of just this session is not gone, and a client may have logged out.
    const isUnaware = keeper.isIdle && phase.session.isClientQuiet && keeper.buildMidstreamError(why) !== null;
    if (!isUnaware || kept.failoverBlocker !== null) return false;
    const { destination, session } = phase;
    session.detach();
    session.resetServer();
    keeper.leaveLostServer();
    kept.orphan = { server: destination, sinceMs: context.now(), why };
    if (why === SERVER_LEFT) context.failed(destination.target.member, "closed by the server");
    this.#readEarly();
    this.#park(kept, destination);
    return true;
  }

  /** Sends the error that the client would have got when its server was lost. */
  #closeOrphan(why: string): void {
    const kept = this.#kept;
    if (!kept) return;
    this.#closeWith(
      (this.isDormant ? kept.keeper.buildMidstreamError(why) : kept.keeper.buildCutError(why)) ?? NOTHING,
    );
    kept.from = kept.orphan = null;
  }

  #park(kept: KeptSession, from: Destination): void {
    kept.from = from;
    this.#phase = { kind: "held", retry: null };
    this.#context.sessionEnded(from.target.member);
    this.#holdParked();
  }

  /** Has the keeper relay the client's login, or restore its saved session. */
  #beginKept({ destination, attempt, sinceMs }: PhaseOf<"opening">, kept: KeptSession): void {
    const { server, response } = attempt.handOver();
    server.on("error", ignoreError);
    const link = { raw: server, stream: server };
    const purpose = this.isParked ? "restore" : "login";
    if (purpose === "login") this.#stopReadingEarly();
    void this.#runExchange({ purpose, destination, kept, server: { link, first: response }, dialledMs: sinceMs });
  }

  readonly #onForwarded = (): void => {
    if (this.#kept) this.#kept.lastTrafficMs = this.#context.now();
    this.#isOverdue &&= this.#kept?.keeper.isIdle === false;
    this.#leaveIfIdle();
  };

  /**
   * Saves the session if a switch is moving sessions off its server and no request or transaction is open. The saved
   * session can then be restored on another server. Spec: KEEP-2
   */
  readonly #leaveIfIdle = (): void => {
    const phase = this.#phase;
    if (phase.kind !== "session" || !this.#kept?.mayLeave || !this.#context.isVacated(phase.destination)) return;
    this.pass.recordTraffic(this.#kept.keeper.transaction !== null);
    if (!this.#context.gate.admits(this.pass.allowance, () => false)) this.#save().catch(this.#fail);
  };

  /**
   * Saves a session that the gate has let stay, if `request` would begin a transaction. Returns true if the request now
   * waits for the next server. Spec: SWITCH-12
   */
  #leaveBefore(request: Buffer): boolean {
    if (!this.#context.gate.isOpen || !this.isLeaving || request.length === 0 || this.#isLetIn(request)) return false;
    const phase = this.#phase;
    this.#save(request).catch(this.#fail);
    if (this.#phase !== phase) this.pass.recordWaiting();
    return this.#phase !== phase;
  }

  /** `request` is what the client has sent, and the server has not got. */
  async #save(request = NOTHING): Promise<void> {
    const [phase, kept] = [this.#phase, this.#kept];
    if (phase.kind !== "session" || kept?.passthroughReason !== null) return;
    if (!kept.keeper.isIdle || !phase.session.isQuiet) return;
    clearTimeout(this.#lockTimer);
    const { remainingMs } = this.#locks;
    if (remainingMs > 0) return void (this.#lockTimer = setTimeout(this.#leaveIfIdle, remainingMs).unref());
    if (kept.moves.saves.take(this.#leaveIfIdle)) await this.#interrupt(phase, { purpose: "save", kept, request });
  }

  /** Stops forwarding, and lets the keeper query the idle session. The client's requests wait meanwhile. */
  async #interrupt(
    { destination, session }: PhaseOf<"session">,
    { purpose, kept, request }: { purpose: "save" | "snapshot"; kept: KeptSession; request: Buffer },
  ): Promise<void> {
    session.detach();
    this.#readEarly(Buffer.from(request));
    const server = { link: session.server, first: NOTHING };
    await this.#runExchange({ purpose, destination, kept, server, dialledMs: null });
  }

  async #runExchange(
    options: Omit<PhaseOf<"talking">, "kind" | "talk"> & {
      purpose: ExchangePurpose;
      server: { link: Link; first: Buffer };
    },
  ): Promise<void> {
    const { purpose, server, destination, kept, dialledMs } = options;
    const { covers, turnEnded, now, acceptProxy } = this.#context;
    const isLocal = !acceptProxy && isFromThisHost(this.#link.raw);
    const talk = new KeeperExchange({
      purpose,
      destination,
      server,
      client: purpose === "login" ? { link: this.#link, first: this.#early, isLocal, onLink: this.#onEncrypted } : null,
      wasEncrypted: kept.wasEncrypted,
      moves: kept.moves,
      mayPass: () => covers(destination),
      // The next waiting clients may dial after the server's first response, because this client controls how long the
      // rest of its login takes.
      onServerData: () => {
        const sinceMs = phase.dialledMs;
        if (purpose !== "login" || sinceMs === null) return;
        phase.dialledMs = null;
        turnEnded(now() - sinceMs);
      },
    });
    const phase: PhaseOf<"talking"> = { kind: "talking", destination, talk, kept, dialledMs };
    this.#phase = phase;
    await kept
      .run(talk)
      .then(
        (outcome) => this.#phase === phase && this.#onExchangeDone(phase, outcome),
        (error: unknown) => this.#phase === phase && this.#onExchangeFailed(phase, error),
      )
      .catch(this.#fail);
  }

  #onExchangeDone({ destination, talk, kept, dialledMs }: PhaseOf<"talking">, outcome: "saved" | "continues"): void {
    const { fromServer, fromClient } = talk.end();
    const server = talk.server.link;
    this.#early = fromClient ?? this.#early;
    kept.moves.changed();
    if (outcome === "saved") {
      server.stream.destroySoon();
      kept.moves.latestSaveMs = this.#context.now();
      this.#park(kept, destination);
      return this.#dial();
    }
    if (!talk.isInSession) this.#opened(destination, dialledMs);
    const { lastTrafficMs } = kept;
    const edits = kept.passthroughReason === null ? kept.keeper : (kept.keeper.filter ?? null);
    const hasMoved = !this.#context.isPreparing() && !this.#context.isVacated(destination);
    this.#startForwarding(destination, { server, fromServer, own: kept.resume(hasMoved), edits });
    // A snapshot is no activity of the client.
    if (talk.purpose === "snapshot") kept.lastTrafficMs = lastTrafficMs;
    // The route may have changed, or the socket closed, while the keeper was finishing.
    if (this.#context.isSuperseded(destination) || server.stream.destroyed) this.destroy();
  }

  /**
   * Restarts the hold timer of a saved session. The timeout is longer while the client has sent nothing, and the normal
   * timeout starts with its first request.
   */
  #holdParked(): void {
    clearTimeout(this.#holdTimer);
    this.#hasHoldTimedOut = false;
    this.#holdTimer = setTimeout(
      this.#onHoldTimeout,
      this.#context.holdTimeoutMs + (this.isDormant ? DORMANT_EXTRA_HOLD_MS : 0),
    );
  }

  #onExchangeFailed({ destination, talk, kept, dialledMs }: PhaseOf<"talking">, error: unknown): void {
    const { member } = destination.target;
    const why = error instanceof Error ? error.message : String(error);
    const isClosed = error instanceof ChannelClosed;
    if (this.#client.destroyed) return;
    if (error instanceof RestartLogin) {
      const { fromClient } = talk.end();
      talk.server.link.raw.destroy();
      this.#readEarly(fromClient ?? NOTHING);
      return this.#dial();
    }
    if (talk.purpose === "snapshot") return this.#onSnapshotFailed({ destination, kept, why });
    if (talk.purpose !== "save" && (error instanceof ServerUnavailable || (isClosed && talk.purpose === "restore"))) {
      const { fromClient } = talk.end();
      resetLink(talk.server.link);
      if (fromClient) this.#readEarly(fromClient);
      if (error instanceof ServerUnavailable && error.isDown) this.#context.foundDown(destination);
      return this.#onAttemptFailed(member, why, dialledMs !== null);
    }
    if (!(error instanceof CannotMove)) kept.moves.logFailure({ step: talk.purpose, member, why });
    if (error instanceof LoginRefused) return this.#closeWith(error.errorPacket);
    this.#cut(error instanceof CannotMove ? error.reason : "failed", talk.purpose === "login" ? why : null);
  }

  /** A snapshot fails only if the session is broken, which normally means that its server has ended it. */
  #onSnapshotFailed({ destination, kept, why }: { destination: Destination; kept: KeptSession; why: string }): void {
    kept.moves.logFailure({ step: "snapshot", member: destination.target.member, why });
    this.#countCut(destination);
    this.#context.failed(destination.target.member, why);
    const reason = this.#context.covers(destination) ? SERVER_LEFT : this.#describeEnd(destination);
    this.#closeWith(kept.keeper.buildCutError(reason));
  }

  /**
   * Closes the client with an error, because its session cannot move to the next server. If `loginFailure` is given,
   * the error reports that failed login instead. Spec: KEEP-3
   */
  #cut(reason: CutReason, loginFailure: string | null = null): void {
    const kept = this.#kept;
    if (!kept) return;
    if (kept.orphan) {
      this.#closeOrphan(`${kept.orphan.why}, and some sessions cannot continue on another: ${CUT_REASONS[reason]}`);
      return kept.countCut(reason);
    }
    if (loginFailure === null) kept.countCut(reason);
    const text =
      loginFailure === null
        ? `the connector cannot keep some sessions in a switch: ${CUT_REASONS[reason]}`
        : `the connector could not pass the login on: ${loginFailure}`;
    this.#closeWith(kept.keeper.buildCutError(text));
  }

  #closeWith(last: Buffer, close = closeWith): void {
    this.#beginRefusing();
    close(this.#client, last);
  }

  #beginRefusing(): void {
    this.#leavePhase();
    clearTimeout(this.#holdTimer);
    this.#stopReadingEarly();
    this.#phase = { kind: "refusing" };
  }

  readonly #onClientClosed = (hadError: boolean): void => {
    clearTimeout(this.#holdTimer);
    const phase = this.#phase;
    if (phase.kind === "session" && (hadError || !this.#client.readableEnded)) phase.session.server.stream.destroy();
    this.#closeIfDone();
  };

  #closeIfDone(): void {
    const phase = this.#phase;
    if (phase.kind === "closed" || !this.#client.closed) return;
    if (phase.kind === "session") {
      if (!phase.session.isServerClosed) return;
      this.#context.sessionEnded(phase.destination.target.member);
    }
    this.#leavePhase();
    this.#phase = { kind: "closed" };
    this.#kept?.close();
    this.#context.closed(this);
  }

  readonly #onEarlyData = (chunk: Buffer): void => {
    const wasDormant = this.isDormant;
    this.#early = Buffer.concat([this.#early, chunk]);
    if (wasDormant && this.#phase.kind === "held") this.#holdParked();
    if (wasDormant && this.#context.gate.isDraining) this.pass.recordWaiting();
    if (this.#early.length >= MAX_EARLY_BYTES) this.#client.pause();
    if (this.isParked) this.#context.prioritize(this);
    this.#feed();
  };

  /**
   * Closes a client that half-closes before any response, because it has given up. It stays open if it has sent bytes
   * that need no response, or a request in a session that is being moved.
   */
  readonly #onEarlyEnd = (): void => {
    const isSession = this.#kept?.passthroughReason === null;
    const isWanted = isSession ? this.#early.length > 0 : this.#context.protocol.resendable(this.#early) === "never";
    if (!isWanted) this.#client.destroy();
  };

  #readEarly(early: Buffer = NOTHING): void {
    this.#early = early;
    this.#client.on("data", this.#onEarlyData).once("end", this.#onEarlyEnd).resume();
  }

  #stopReadingEarly(): void {
    this.#client.pause();
    this.#client.off("data", this.#onEarlyData).off("end", this.#onEarlyEnd);
  }

  /**
   * Refuses a client that has waited too long for a server, unless it is only queued behind other clients. If the
   * server is connected and the route is valid, the server is merely slow. The client then decides how long to wait.
   * Spec: DOOR-5
   */
  readonly #onHoldTimeout = (): void => {
    const moreMs = this.#context.turnWaitMs(this);
    if (moreMs > 0) {
      this.#holdTimer = setTimeout(this.#onHoldTimeout, moreMs);
      return;
    }
    this.#hasHoldTimedOut = true;
    const phase = this.#phase;
    if (phase.kind === "cancelling") for (const end of phase.waits.values()) end();
    if (phase.kind === "held") this.#refuse();
    if (phase.kind === "opening" && !(phase.attempt.isConnected && this.#context.covers(phase.destination)))
      this.#refuse();
  };

  #refuse(): void {
    if (this.isParked) {
      this.#kept?.moves.logFailure({ step: "restore", member: "", why: "no server within hold_timeout_ms" });
      return this.#cut("failed");
    }
    this.#beginRefusing();
    this.#context.refused();
    this.#context.protocol.refuse(this.#client, this.#early, this.#context.refusal());
    this.#early = NOTHING;
  }

  #leavePhase(): void {
    if (this.#phase.kind === "received") this.#phase.reception.end();
    if (this.#phase.kind === "held" && this.#phase.retry) clearTimeout(this.#phase.retry);
    if (this.#phase.kind === "cancelling") for (const end of this.#phase.waits.values()) end();
    if (this.#phase.kind === "talking") this.#abandonExchange(this.#phase);
    if (this.#phase.kind !== "opening") return;
    this.#phase.attempt.abandon();
    this.#context.openingEnded(this.#phase.destination.target.member);
    this.#context.turnEnded(null);
  }

  #abandonExchange({ talk, destination, dialledMs }: PhaseOf<"talking">): void {
    talk.end();
    resetLink(talk.server.link);
    if (talk.isInSession) this.#context.sessionEnded(destination.target.member);
    else this.#context.openingEnded(destination.target.member);
    if (dialledMs !== null) this.#context.turnEnded(null);
  }
}

/** Every socket error is followed by `close`, which is handled. */
function ignoreError(): void {}
