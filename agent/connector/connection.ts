/**
 * The state machine of one client connection, from accept to close: it holds, dials, forwards and cuts.
 *
 * In `held` the client waits for a server. In `opening` a server has been dialled but has not responded. In `session`
 * the client is bound to one server. In `cancelling` a cancel request is relayed to the servers. In `refusing` the
 * client is told why it cannot be served.
 *
 * Until the server's first byte is forwarded, the client's bytes are buffered and another server can be tried. After
 * that, bytes pass only under a proof: a time-limited confirmation that the server is still right for this port. The
 * session pauses without one, and is cut when a newer route replaces its server.
 *
 * With `keep_sessions` or `server_tls` a `Mover` exchanges its own messages in `talking`, under the same proof.
 */
import type { Socket } from "node:net";
import type { Destination, RouteChange } from "#shared/core/connector/route-rules.ts";
import { reportFault } from "../process/faults.ts";
import { Attempt, type AttemptEvents } from "./attempt.ts";
import { NOTHING } from "./bytes.ts";
import { CancelRelay } from "./cancel-relay.ts";
import { ClientSide, ignoreError } from "./client-side.ts";
import type { ConnectionContext } from "./connection-context.ts";
import { GateClient } from "./gate-client.ts";
import { SessionMover } from "./keep/mover.ts";
import type { ConnectionControls, Forwarding, LentServer, Mover, Talk } from "./mover-interface.ts";
import type { SessionFilter, SessionEnds } from "./protocol/wire-protocol.ts";
import { proxyHeader } from "./proxy-protocol.ts";
import { closeWith, closeNowWith } from "./refusal.ts";
import { SERVER_LEFT, Session } from "./session.ts";
import { TerminationDetector } from "./termination-detector.ts";

type ConnectionPhase =
  /** `retry` is null while there is no server to dial. In that case only a new route starts an attempt. */
  | { kind: "held"; retry: NodeJS.Timeout | null }
  /** `sent` is the number of early bytes already written to the server, through `filter`. */
  | {
      kind: "opening";
      destination: Destination;
      attempt: Attempt;
      sent: number;
      filter: SessionFilter | null;
      sinceMs: number;
    }
  | { kind: "talking"; talk: Talk }
  | { kind: "session"; destination: Destination; session: Session; mayPass: () => boolean }
  | { kind: "cancelling"; relay: CancelRelay }
  | { kind: "refusing" }
  | { kind: "closed" };

type PhaseOf<K extends ConnectionPhase["kind"]> = Extract<ConnectionPhase, { kind: K }>;

const RETRY_MS = 100;
/** The time that a login is assumed to take at most, from the server's first response. */
const LOGIN_MS = 1_000;
const SUPERSEDED = "its server is no longer the one for this port";
const STOPPING = "the connector is stopping, or was set offline";

export class Connection {
  readonly gated: GateClient;
  /** Null unless the connector takes part in logins. */
  readonly mover: SessionMover | null;
  /** The same object, but only what this class may ask of it. */
  readonly #mover: Mover | null;
  readonly #client: ClientSide;
  readonly #context: ConnectionContext<Connection>;
  /** Null unless the servers expect the PROXY protocol. */
  readonly #proxyHeader: Buffer | null;
  #holdTimer: NodeJS.Timeout;
  #phase: ConnectionPhase = { kind: "held", retry: null };
  #hasHoldTimedOut = false;
  /** Members that have failed in this round of attempts, and that the next attempt skips. */
  readonly #tried = new Set<string>();

  /**
   * Takes ownership of `client`, which must allow half-open connections. Nothing may have been read from it yet, except
   * a load balancer's PROXY header, which is passed as `received`.
   */
  constructor(client: Socket, context: ConnectionContext<Connection>, received: Buffer | null = null) {
    this.#context = context;
    this.#client = new ClientSide(client, {
      onEarlyData: this.#onEarlyData,
      onEarlyEnd: this.#onEarlyEnd,
      onClose: this.#onClientClosed,
    });
    this.gated = new GateClient(this, context);
    this.#proxyHeader = context.sendProxy === false ? null : (received ?? proxyHeader(client));
    this.#holdTimer = setTimeout(this.#onHoldTimeout, context.holdTimeoutMs);
    const { moves } = context;
    this.#mover = this.mover = moves?.takesPart() ? new SessionMover(this.#createControls(), context, moves) : null;
    if (this.#mover?.receive()) return;
    this.#client.readEarly();
    this.#dial();
  }

  get phase(): ConnectionPhase["kind"] {
    return this.#phase.kind;
  }

  /** The server that is being dialled or used, or null if there is none. */
  get destination(): Destination | null {
    const phase = this.#phase;
    if (phase.kind === "talking") return phase.talk.destination;
    return "destination" in phase ? phase.destination : null;
  }

  get hasOpenSession(): boolean {
    return this.#phase.kind === "session" && this.#phase.session.isClientOpen;
  }

  get session(): Session | null {
    return this.#phase.kind === "session" ? this.#phase.session : null;
  }

  /** Whether the client's login has been sent to a server that has not responded yet. */
  get isWaitingForResponse(): boolean {
    const phase = this.#phase;
    return phase.kind === "talking" ? phase.talk.isWaitingForResponse : phase.kind === "opening" && phase.sent > 0;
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
        if (phase.talk.destination && this.#context.isSuperseded(phase.talk.destination))
          phase.talk.interrupt?.("superseded");
        else phase.talk.wake?.();
        return;
      case "session":
        if (!this.#context.isSuperseded(phase.destination)) phase.session.advance();
        else if (!this.#mover?.outlivesServer(SUPERSEDED)) this.destroy();
        return;
      case "cancelling":
        return phase.relay.stopWaiting(this.#context.isSuperseded);
      case "refusing":
      case "closed":
    }
  }

  /**
   * Called when the route has been expired for the whole hold timeout. Cuts a session, or refuses a waiting client.
   * Spec: DOOR-5
   */
  onProofTimeout(): void {
    if (this.#phase.kind === "session") this.destroy();
    else if (this.#phase.kind === "talking") this.#phase.talk.interrupt?.("no proof came");
    else if (this.#phase.kind === "opening") this.#refuse();
  }

  /** Called when a switch begins. */
  vacate(): void {
    // The switch does not wait for a login that has not begun, and would terminate it.
    if (this.destination && this.#context.isVacated(this.destination)) this.dialAgainIfUnsent();
    this.#watchForTermination();
    this.mover?.vacate();
  }

  #watchForTermination(): void {
    const phase = this.#phase;
    if (phase.kind !== "session" || !this.#context.isVacated(phase.destination)) return;
    phase.session.watch(new TerminationDetector(this.mover?.isClientEncrypted === true, this.#context.now));
  }

  /** Refuses the connection if it is waiting for a server. */
  stopWaiting(): void {
    const { kind } = this.#phase;
    if (kind === "talking" && this.destination === null) this.#hasHoldTimedOut = true;
    if (!this.#mover?.isParked && (kind === "held" || kind === "opening")) this.#refuse();
  }

  /** Chooses the server again, unless the one that was dialled has got bytes of the client. */
  dialAgainIfUnsent(): void {
    if (this.#phase.kind === "opening" && this.#phase.sent === 0) this.#runGuarded(() => this.#dial());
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
    this.#client.stream.destroy();
    if (this.#phase.kind === "session") this.#phase.session.resetServer();
  };

  #end(): void {
    const phase = this.#phase;
    if (phase.kind === "talking") phase.talk.cut?.();
    if (phase.kind === "session") {
      if (phase.session.isClientOpen || phase.session.isTerminatedByServer) this.#mover?.countCut(phase.destination);
      phase.session.resetServer();
      return phase.session.closeClient(this.#describeEnd(phase.destination));
    }
    const last = phase.kind !== "refusing" && this.#mover?.buildMovingError(STOPPING);
    if (last && this.#client.stream.writable) this.#closeWith(last, closeNowWith);
    else this.#client.stream.destroy();
  }

  #describeEnd(destination: Destination): string {
    if (this.#context.isSuperseded(destination)) return SUPERSEDED;
    return this.#context.covers(destination) ? STOPPING : "its server is not known to be in service any more";
  }

  #dial(): void {
    if (this.#relayCancel()) return;
    this.#leavePhase();
    this.#tried.clear();
    const decision = this.#mover?.beforeDial() ?? "dial";
    if (decision === "closed") return;
    const destination = decision === "dial" && this.#nextDestination();
    if (destination) return this.#open(destination);
    this.#phase = { kind: "held", retry: null };
    this.gated.onHeld();
    if (this.#hasHoldTimedOut) this.#refuse();
  }

  #nextDestination(): Destination | null {
    const isLetIn = this.gated.enter(this.#client.early);
    return this.#context.nextDestination(this.#tried, { isMoving: this.#mover?.isParked === true, isLetIn });
  }

  #open(destination: Destination): void {
    if (this.#mover?.mayOpen(destination) === false) return;
    const attempt = this.#startAttempt(destination, {
      onConnected: this.#feed,
      onResponse: this.#feed,
      onFailed: (why, isDown) => {
        if (isDown) this.#context.foundDown(destination);
        this.#tryAnother(destination, why);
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
        this.#client.stream.write(error);
        this.#client.stream.destroySoon();
      },
    };
  }

  #startAttempt({ target }: Destination, events: AttemptEvents): Attempt {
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

  /** Returns false if the client has not sent a cancel request, or if no server is reachable now. */
  #relayCancel(): boolean {
    const { protocol, reachable, moves, covers, cancels, isForReaders } = this.#context;
    if (this.#mover?.isParked || !protocol.isCancel(this.#client.early)) return false;
    const destinations = reachable();
    if (destinations.length === 0) return false;
    this.#leavePhase();
    this.#client.stopReadingEarly();
    const relay = new CancelRelay({
      request: this.#client.early,
      moves,
      covers,
      cancels,
      isForReaders,
      startAttempt: (destination, events) => this.#startAttempt(destination, events),
      isGivenUp: () => this.#hasHoldTimedOut || this.#client.stream.destroyed,
      onEnd: () => this.#client.stream.destroySoon(),
    });
    this.#phase = { kind: "cancelling", relay };
    relay.send(destinations);
    return true;
  }

  /** Tries another server immediately. The client waits for `RETRY_MS` only after all servers have failed. */
  #tryAnother({ target: { member } }: Destination, why: string, hasTurn = true): void {
    this.#phase = { kind: "held", retry: null };
    this.#context.openingEnded(member);
    this.#context.failed(member, why);
    this.#tried.add(member);
    const next = this.#hasHoldTimedOut ? null : this.#nextDestination();
    if (next) return this.#open(next);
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
    const [phase, mover] = [this.#phase, this.#mover];
    if (phase.kind !== "opening" || !phase.attempt.isConnected || !this.#context.covers(phase.destination)) return;
    const isWanted = mover === null || phase.sent > 0 ? false : mover.wantsServer(phase.destination);
    if (isWanted === null && !phase.attempt.hasResponded) return;
    if (isWanted !== false) return mover?.takeServer(this.#handOver(phase.destination, phase.attempt), phase.sinceMs);
    const resendable = this.#context.protocol.resendable(this.#client.early);
    if (phase.attempt.hasResponded || resendable === "never") return this.#beginSession(phase);
    if (resendable === phase.sent) return;
    const bytes = this.#client.early.subarray(phase.sent, resendable);
    phase.attempt.write(phase.filter?.toServer(bytes) ?? bytes);
    phase.sent = resendable;
  }

  #handOver(destination: Destination, attempt: Attempt): LentServer {
    const { server, response } = attempt.handOver();
    const link = { raw: server.on("error", ignoreError), stream: server };
    return { destination, server: { link, first: response }, mayPass: () => this.#context.covers(destination) };
  }

  #beginSession({ destination, attempt, sent, filter, sinceMs }: PhaseOf<"opening">): void {
    const { link, first } = this.#handOver(destination, attempt).server;
    this.#mover?.onPassthrough();
    this.#client.early = this.#client.early.subarray(sent);
    this.#opened(destination, sinceMs);
    const { protocol, isForReaders } = this.#context;
    const edits = filter ?? (isForReaders ? null : (protocol.guard?.(first) ?? null));
    this.#startForwarding(destination, { server: link, fromServer: first, edits });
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

  /** Starts forwarding, beginning with the bytes that are already buffered. Spec: DOOR-2 */
  #startForwarding(destination: Destination, { server, fromServer, own = NOTHING, edits, watcher }: Forwarding): void {
    const { nextCarrier, covers, coveredForMs, isVacated, now, cancels, isForReaders } = this.#context;
    const [{ toServer, toClient, isHolding, findCargo }, { gated }] = [edits ?? {}, this];
    this.#client.stopReadingEarly();
    const early = this.#client.takeEarly();
    let [greeting, first]: [Buffer, Buffer] = [NOTHING, NOTHING];
    // If a filter throws, the session is still created, so that it is closed and counted like any other.
    this.#runGuarded(() => {
      greeting = Buffer.concat([own, toClient?.(fromServer) ?? fromServer]);
      first = toServer?.(early) ?? early;
    });
    const [carrier, sinceMs] = [nextCarrier(), now()];
    const mayPass = (): boolean => covers(destination);
    // A keeper guards the commits of its session by itself. Spec: COMMIT-1
    const isGuarded = !watcher && (!isForReaders || destination.isFallback === true);
    const session: Session = new Session({
      client: this.#client.stream,
      server,
      toServer: {
        first,
        edit: toServer && ((chunk) => (watcher?.takesRequest(chunk) ? NOTHING : toServer(chunk))),
        isHolding,
        findCargo,
      },
      toClient: {
        first: greeting,
        edit: toClient && ((chunk) => (watcher?.takesResponse(chunk) ? NOTHING : toClient(chunk))),
      },
      hasLoggedIn: watcher !== undefined,
      mayForward: mayPass,
      mayForwardRequest: (request) => gated.pass.mayPassThrough(request, gated.awaitsTermination),
      onWarning: isGuarded ? () => cancels.holdWarned(session, destination.target.member) : undefined,
      // During a switch the carrier thread gets no time to forward, so it hands the traffic back. The connector must
      // see how the session ends.
      lending: carrier && {
        carrier,
        provedForMs: () => (isVacated(destination) || gated.awaitsTermination ? 0 : coveredForMs(destination)),
      },
      onForwarded: watcher?.onForwarded,
      buildFinalError: watcher?.buildFinalError,
      onServerLeft: (how) => this.#onServerLeft(destination, { how, ageMs: now() - sinceMs }),
      outlivesServer: () => this.#mover?.outlivesServer(SERVER_LEFT) === true,
      onFault: this.#fail,
      onServerClosed: () => {
        if (session.isTerminatedByServer) this.#mover?.countCut(destination);
        this.#closeIfDone();
      },
    });
    this.#phase = { kind: "session", destination, session, mayPass };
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
    this.#mover?.countCut(destination);
    if (how === "closed" && ageMs < LOGIN_MS && !this.#mover?.hasLoggedIn) this.#context.endedEarly();
    else this.#context.failed(destination.target.member, `${how} by the server`);
  }

  #createControls(): ConnectionControls {
    return {
      client: this.#client,
      gated: this.gated,
      ends: this.#createSessionEnds(),
      isHeld: () => this.#phase.kind === "held",
      session: () => (this.#phase.kind === "session" ? this.#phase : null),
      talk: () => (this.#phase.kind === "talking" ? this.#phase.talk : null),
      beginTalk: (talk) => void (this.#phase = { kind: "talking", talk }),
      detach: () => {
        const { destination, session, mayPass } = this.#phase as PhaseOf<"session">;
        session.detach();
        return { destination, server: { link: session.server, first: NOTHING }, mayPass };
      },
      dropServer: () => {
        const { session } = this.#phase as PhaseOf<"session">;
        session.detach();
        session.resetServer();
      },
      dialBeside: (destination) =>
        new Promise((resolve) => {
          const attempt = this.#startAttempt(destination, {
            onConnected: () => resolve(this.#handOver(destination, attempt)),
            onResponse: () => {},
            onFailed: () => resolve(null),
          });
        }),
      opened: (destination, dialledMs) => this.#opened(destination, dialledMs),
      forward: (destination, forwarding) => {
        this.#startForwarding(destination, forwarding);
        // The route may have changed, or the socket closed, while the talk was ending.
        if (this.#context.isSuperseded(destination) || forwarding.server.stream.destroyed) this.destroy();
      },
      hold: () => void (this.#phase = { kind: "held", retry: null }),
      restartHoldTimer: (extraMs) => {
        clearTimeout(this.#holdTimer);
        this.#hasHoldTimedOut = false;
        this.#holdTimer = setTimeout(this.#onHoldTimeout, this.#context.holdTimeoutMs + extraMs);
      },
      dial: () => this.#dial(),
      prioritize: () => this.#context.prioritize(this),
      tryAnother: (destination, why, hasTurn) => this.#tryAnother(destination, why, hasTurn),
      describeEnd: (destination) => this.#describeEnd(destination),
      closeWith: (last) => this.#closeWith(last),
      fail: this.#fail,
    };
  }

  #closeWith(last: Buffer, close = closeWith): void {
    this.#beginRefusing();
    close(this.#client.stream, last);
  }

  #beginRefusing(): void {
    this.#leavePhase();
    clearTimeout(this.#holdTimer);
    this.#client.stopReadingEarly();
    this.#phase = { kind: "refusing" };
  }

  readonly #onClientClosed = (hadError: boolean): void => {
    clearTimeout(this.#holdTimer);
    const phase = this.#phase;
    if (phase.kind === "session" && (hadError || !this.#client.stream.readableEnded))
      phase.session.server.stream.destroy();
    this.#closeIfDone();
  };

  #closeIfDone(): void {
    const phase = this.#phase;
    if (phase.kind === "closed" || !this.#client.stream.closed) return;
    if (phase.kind === "session") {
      if (!phase.session.isServerClosed) return;
      this.#context.sessionEnded(phase.destination.target.member);
    }
    this.#leavePhase();
    this.#phase = { kind: "closed" };
    this.#mover?.close();
    this.#context.closed(this);
  }

  readonly #onEarlyData = (isFirst: boolean): void => {
    this.#mover?.onEarlyData(isFirst);
    this.#feed();
  };

  /**
   * Closes a client that half-closes before any response, because it has given up. It stays open if it has sent bytes
   * that need no response, or a request in a session that is being moved.
   */
  readonly #onEarlyEnd = (): void => {
    const { early, stream } = this.#client;
    const isWanted = this.#mover?.hasLoggedIn ? early.length > 0 : this.#context.protocol.resendable(early) === "never";
    if (!isWanted) stream.destroy();
  };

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
    if (phase.kind === "cancelling") phase.relay.stopWaiting();
    if (phase.kind === "held") this.#refuse();
    if (phase.kind === "opening" && !(phase.attempt.isConnected && this.#context.covers(phase.destination)))
      this.#refuse();
  };

  #refuse(): void {
    if (this.#mover?.isParked) return this.#mover.giveUp();
    this.#beginRefusing();
    this.#context.refused();
    this.#context.protocol.refuse(this.#client.stream, this.#client.takeEarly(), this.#context.refusal());
  }

  #leavePhase(): void {
    const phase = this.#phase;
    if (phase.kind === "held" && phase.retry) clearTimeout(phase.retry);
    if (phase.kind === "cancelling") phase.relay.stopWaiting();
    if (phase.kind === "talking") phase.talk.abandon();
    if (phase.kind !== "opening") return;
    phase.attempt.abandon();
    this.#context.openingEnded(phase.destination.target.member);
    this.#context.turnEnded(null);
  }
}
