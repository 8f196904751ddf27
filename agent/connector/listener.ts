/**
 * One listening port of the connector: its clients, and the route that they may take.
 *
 * `rules` decide what a route means; a `Connection` handles one client.
 */
import { once } from "node:events";
import { createServer, type AddressInfo, type LookupFunction, type Server, type Socket } from "node:net";
import { NOT_KEPT } from "#shared/domain/cut-forecast.ts";
import type { Route } from "#shared/domain/messages.ts";
import type { MemberName } from "#shared/domain/names.ts";
import type { CancelTarget } from "./cancel-guard.ts";
import { keepAlive } from "./keepalive.ts";
import type { ConnectionContext, SendProxy } from "./connection-context.ts";
import { Connection } from "./connection.ts";
import type { DrainGate, GatedClient, GatedPort } from "./drain-gate.ts";
import type { PredictedCut } from "./forecast.ts";
import { createMissingPasswordCheck } from "./keep/missing-passwords.ts";
import type { SessionMover } from "./keep/mover.ts";
import type { Session } from "./session.ts";
import { withKeptBuffer, getDescriptor } from "./socket-io.ts";
import { AdmissionPacer, Spread } from "./spread.ts";
import type { ConnectorLog, WireProtocol } from "./protocol/wire-protocol.ts";
import { readClientAddress, receiveProxyHeader } from "./proxy-protocol.ts";
import type { ClientError } from "./refusal.ts";
import {
  type Destination,
  coveredForMs,
  type RouteChange,
  type RouteRules,
} from "#shared/core/connector/route-rules.ts";
import { ThrottledSignal } from "../os/throttled-signal.ts";
import { type ChooseDestination, Sticky } from "./sticky.ts";

/**
 * Limits how many accounts are checked when predicting which sessions a switch would cut. Predictions are frequent, and
 * each account costs a search of the password file.
 */
const MAX_FORECAST_ACCOUNTS = 100;

export interface ListenerOptions<State, AnyRoute extends Route> {
  /** Appears in log entries. */
  service: Route["service"];
  rules: RouteRules<State, AnyRoute>;
  listenHost: string;
  /** 0 lets the system choose. */
  listenPort: number;
  /**
   * How long a client waits for a server, counted from its accept, and how long a session waits for its expired route
   * to be renewed.
   */
  holdTimeoutMs: number;
  /** The timeout for establishing one TCP connection to a server. */
  dialTimeoutMs: number;
  protocol: WireProtocol;
  /** Resolves a server's name; the system's resolver by default. */
  lookup?: LookupFunction | undefined;
  /** Whether every client comes through a load balancer that sends a PROXY protocol header. */
  acceptProxy: boolean;
  sendProxy: SendProxy;
  /** Whether the connections of one client address go to one server. */
  isSticky?: boolean | undefined;
  nextCarrier: ConnectionContext["nextCarrier"];
  moves: ConnectionContext["moves"];
  gate: DrainGate;
  cancels: ConnectionContext["cancels"];
  /**
   * The errors for refused clients: `unavailable` after the hold timeout, `offline` while the connector is offline, and
   * `unproxied` if the required PROXY header is missing.
   */
  refusals: { unavailable: ClientError; offline: ClientError; unproxied: ClientError };
  /** A monotonic clock in ms. The send times passed to `setRoute` must come from the same clock. */
  now: () => number;
  /** A dial failed or a server ended a session. */
  onProblem: () => void;
  log: ConnectorLog;
}

/** A member's session counts: the total since the start, and those open now. */
export interface SessionCounts {
  created: number;
  active: number;
}

/**
 * How many waiting clients are admitted at first when a server becomes available. `AdmissionPacer` decides how many
 * follow.
 */
const INITIAL_ADMISSIONS = 6;
/** Restoring more idle sessions at once would only slow down the active clients. */
const MAX_IDLE_RESTORES = 6;
/** After a failover, idle sessions wait this long, because the active clients need the new primary's CPU time first. */
const ORPHAN_DELAY_MS = 500;
/**
 * The listen backlog. It must absorb bursts, as when all sessions of a dead primary are cut and their pools reconnect
 * at once. The kernel caps it at `net.core.somaxconn` and drops the excess connections, whose clients retry after a
 * second.
 */
const BACKLOG = 65_535;
const REFUSAL_LOG_INTERVAL_MS = 10_000;
/**
 * Rate limit for the polls that are triggered when a server closes sessions early. The first is immediate, and later
 * ones back off.
 */
const EARLY_END_BACKOFF_MS = { first: 100, longest: 10_000 };
/**
 * The longest time that a switch waits for connections that were opened just before it to get their server's first
 * response.
 */
const PENDING_LOGINS_TIMEOUT_MS = 1_000;

export class Listener<State, AnyRoute extends Route> implements GatedPort {
  readonly #options: ListenerOptions<State, AnyRoute>;
  readonly #server: Server;
  readonly #context: ConnectionContext<Connection>;
  readonly #connections = new Set<Connection>();
  /** Clients whose PROXY header has not arrived yet, or that came without one. */
  readonly #unproxied = new Set<Socket>();
  readonly #spread = new Spread();
  readonly #leastLoaded: ChooseDestination = (destinations) => this.#spread.take(destinations, this.#options.now());
  readonly #sticky = new Sticky(this.#leastLoaded);
  readonly #served = new Map<MemberName, SessionCounts>();
  /** Clients that were held when the route changed and have not been admitted yet, in order of arrival. */
  #waiting = new Set<Connection>();
  /** The waiting clients that go first: all except saved sessions whose clients have sent nothing. */
  #urgent = new Set<Connection>();
  /**
   * Clients that have been admitted. If their hold timeout expires while they dial, it is extended by one dial timeout.
   */
  readonly #admitted = new WeakSet<Connection>();
  /** Sessions that are being restored although their clients have sent nothing. */
  readonly #idleRestores = new Set<Connection>();
  #orphanTimer: NodeJS.Timeout | null = null;
  #pace: AdmissionPacer;
  #route: State;
  #isEnabled = true;
  #drained: ReadonlySet<MemberName> = new Set();
  /** The member whose sessions a switch is about to end; null without `keep_sessions`. */
  #vacated: MemberName | null = null;
  /** Whether saved sessions stay saved until their clients send something. */
  #isPreparing = false;
  /** Until when the coordinator has asked clients to wait, for a major upgrade. */
  #heldUntilMs = -Infinity;
  #isListening = false;
  /** When new clients began to be held, or Infinity if they are not held. */
  #heldSinceMs = Number.POSITIVE_INFINITY;
  /** Called once new clients are held and all earlier clients have been admitted. */
  #onHeld: (() => void) | null = null;
  #created = 0;
  #lastRoute = "";
  #lastFailure = "";
  /**
   * Clients refused since the last log line. They are logged in batches, because anybody who can reach the port can
   * cause many refusals.
   */
  #refused = 0;
  readonly #refusals = new ThrottledSignal(REFUSAL_LOG_INTERVAL_MS, () => this.#logRefusals());
  readonly #missingHeaders = new ThrottledSignal(REFUSAL_LOG_INTERVAL_MS, () =>
    this.#warn({}, "a client without a PROXY header was refused: accept_proxy expects load balancers that send one"),
  );
  readonly #earlyEnds: ThrottledSignal;
  #proofTimer: NodeJS.Timeout | null = null;

  constructor(options: ListenerOptions<State, AnyRoute>) {
    this.#options = options;
    this.#route = options.rules.initial;
    this.#pace = new AdmissionPacer(options.now());
    const { first, longest } = EARLY_END_BACKOFF_MS;
    this.#earlyEnds = new ThrottledSignal(first, options.onProblem, longest);
    this.#context = this.#makeContext();
    const listening = { allowHalfOpen: true, noDelay: true, pauseOnConnect: true };
    this.#server = createServer(listening, (client) => this.#accept(withKeptBuffer(client)));
    this.#server.on("error", (error) => {
      if (this.#isListening) this.#warn({ error: error.message }, "the connector could not accept");
    });
  }

  /** Connections accepted since the start, open ones, and the sessions of each member. */
  get counts(): SessionCounts & { served: ReadonlyMap<MemberName, SessionCounts> } {
    return { created: this.#created, active: this.#connections.size, served: this.#served };
  }

  get state(): "online" | "offline" | "on-hold" {
    if (!this.#isListening || !this.#isEnabled) return "offline";
    return this.#destinations().length > 0 || this.#hasPendingLogins() ? "online" : "on-hold";
  }

  /**
   * Whether clients that connected before new clients began to be held are still waiting for their server's first
   * response. The connector reports `on-hold` only when none is left, or after a second. Spec: SWITCH-2
   */
  #hasPendingLogins(): boolean {
    const isOpening = [...this.#connections].some(({ isWaitingForResponse }) => isWaitingForResponse);
    return isOpening && this.#options.now() - this.#heldSinceMs < PENDING_LOGINS_TIMEOUT_MS;
  }

  /** Calls `listener` once, as soon as this listener is `on-hold`. The next call replaces this one. */
  onceHeld(listener: () => void): void {
    this.#onHeld = listener;
    this.#notifyIfHeld();
  }

  #notifyIfHeld(): void {
    const notify = this.#onHeld;
    if (notify === null || this.state !== "on-hold") return;
    this.#onHeld = null;
    notify();
  }

  /**
   * Listens, unless it does so already, and resolves with the port. Rejects with the system's error when the address is
   * not available; it can then be called again.
   */
  async start(passedSockets?: ReadonlyMap<number, Socket>): Promise<number> {
    const { listenPort: port, listenHost: host } = this.#options;
    if (!this.#isListening) {
      const passed = passedSockets?.get(port);
      if (passed) this.#server.listen(passed, BACKLOG);
      else this.#server.listen({ port, host, backlog: BACKLOG });
      await once(this.#server, "listening");
      this.#isListening = true;
    }
    return (this.#server.address() as AddressInfo).port;
  }

  /** The file descriptor of the listening socket, or -1 if it is not listening. */
  get descriptor(): number {
    return getDescriptor(this.#server);
  }

  get hasClients(): boolean {
    return this.#connections.size + this.#unproxied.size > 0;
  }

  stopAccepting(): void {
    this.#server.close();
  }

  /** Applies a route. Every session that the route supersedes is cut before this returns. */
  setRoute(route: AnyRoute, sentMs: number): RouteChange {
    const { state, change } = this.#options.rules.accept(this.#route, route, sentMs);
    if (change === "ignored") return change;
    this.#route = state;
    this.#heldUntilMs = "holdMs" in route ? sentMs + Number(route.holdMs) : -Infinity;
    if (this.#destinations().length > 0) this.#heldSinceMs = Number.POSITIVE_INFINITY;
    else this.#heldSinceMs = Math.min(this.#heldSinceMs, this.#options.now());
    if (change === "changed") {
      this.#earlyEnds.close();
      this.#logRoute(route);
    }
    this.#watchProof();
    if (change === "changed") this.#queueHeld();
    for (const connection of this.#connections) {
      if (change === "changed") connection.mover?.followHandover();
      if (!this.#waiting.has(connection)) connection.onRoute(change);
    }
    // Sessions that this route has taken their server from wait for their turn too.
    if (change === "changed" && this.#options.moves?.keepsInFailover) this.#queueOrphans();
    if (change === "changed") this.#admit(INITIAL_ADMISSIONS);
    return change;
  }

  /**
   * Sets the listener online or offline. Offline, it refuses new and waiting clients at once, and open sessions
   * continue while their route is valid.
   */
  setEnabled(isEnabled: boolean): void {
    this.#isEnabled = isEnabled;
    if (!isEnabled) for (const connection of this.#connections) connection.stopWaiting();
  }

  setRemote(members: ReadonlySet<MemberName>): void {
    this.#spread.remote = members;
  }

  /** Sends no new sessions to these members. Open ones continue. */
  drain(members: ReadonlySet<MemberName>): void {
    const isSame = members.size === this.#drained.size && [...members].every((member) => this.#drained.has(member));
    if (isSame) return;
    this.#drained = members;
    this.#queueHeld();
    this.#admit(INITIAL_ADMISSIONS);
  }

  /**
   * Moves the sessions on this member away as soon as they are idle, and sends it no new ones. Pass null to stop.
   * Spec: KEEP-2
   */
  vacate(member: MemberName | null): void {
    this.#vacated = member;
    const leaving = member === null ? [] : this.#idlestFirst();
    for (const connection of leaving) connection.vacate();
    this.#queueHeld();
    this.#admit(INITIAL_ADMISSIONS);
  }

  /**
   * Returns the sessions that a switch will move from `member`. Until `signal` is aborted, a saved session is restored
   * only if its client sends something. A reader's transaction that has been silent for `readersMs` is not waited for
   * during the hold either. Spec: KEEP-7
   */
  prepare(member: MemberName, signal: AbortSignal, readersMs = Infinity): SessionMover[] {
    this.#isPreparing = true;
    signal.addEventListener("abort", () => {
      this.#isPreparing = false;
      // A long read query that started during the preparation may also have used up its grace period.
      for (const { mover } of this.#connections) if (mover && mover.idleMs >= readersMs) mover.setOverdue(true);
      this.#queueHeld();
      this.#admit(INITIAL_ADMISSIONS);
    });
    return this.#idlestFirst().flatMap(
      ({ destination, mover }) => (destination?.target.member === member && mover) || [],
    );
  }

  findSession({ member, port }: CancelTarget): Session | undefined {
    for (const { destination, session } of this.#connections)
      if (destination?.target.member === member && session?.server.raw.localPort === port) return session;
    return undefined;
  }

  get clients(): GatedClient[] {
    return Array.from(this.#connections, ({ gated }) => gated);
  }

  /** Whether the server of the current route is known to have been running after `ms`. */
  readonly wasServerSeenAfter = (ms: number): boolean => this.#options.rules.wasSeenAfter?.(this.#route, ms) ?? false;

  onGateOpened(): void {
    this.#queueHeld();
    this.#admit(INITIAL_ADMISSIONS);
  }

  onGateClosed(): void {
    for (const connection of this.#idlestFirst()) connection.gated.onGateClosed();
  }

  #idlestFirst(): Connection[] {
    return [...this.#connections].toSorted((a, b) => (a.mover?.lastTrafficMs ?? 0) - (b.mover?.lastTrafficMs ?? 0));
  }

  /** Whether the newest route lets new clients in. */
  get isAccepting(): boolean {
    return this.#options.rules.dialable(this.#route, this.#options.now()).length > 0;
  }

  /** How many sessions still have to leave their server, and how many are saved but not yet restored. */
  get moving(): { leaving: number; parked: number } {
    const moving = { leaving: 0, parked: 0 };
    for (const { mover } of this.#connections) {
      if (mover?.isLeaving) moving.leaving += 1;
      if (mover?.isParked) moving.parked += 1;
    }
    return moving;
  }

  /**
   * Yields what a switch would do to each connection. Readers on a replica are cut only if that replica is promoted, so
   * their entries name it as `target`. Spec: KEEP-6
   */
  *predictCuts(): Generator<PredictedCut> {
    const isForReaders = this.#options.service === "read-only";
    const isPasswordMissing = createMissingPasswordCheck(this.#options.moves?.passwordFor, MAX_FORECAST_ACCOUNTS);
    // Iterates over a copy, or the count would never finish while clients connect faster than they are counted.
    for (const { mover, destination, hasOpenSession } of Array.from(this.#connections)) {
      const reason = this.#options.moves?.keepsSessions ? mover?.findBlocker(isPasswordMissing) : NOT_KEPT;
      if (!hasOpenSession || !reason || destination === null) yield null;
      else yield isForReaders && !destination.isFallback ? { reason, target: destination.target.member } : { reason };
    }
  }

  /** The sessions for which nothing is known that would keep them from moving. */
  listMovable(): SessionMover[] {
    const isPasswordMissing = createMissingPasswordCheck(this.#options.moves?.passwordFor);
    return [...this.#connections].flatMap(({ phase, mover }) =>
      phase === "session" && mover?.findBlocker(isPasswordMissing) === null ? mover : [],
    );
  }

  /** Yields what a failover would do to each connection. Spec: KEEP-8 */
  *predictFailover(): Generator<PredictedCut> {
    const isPasswordMissing = createMissingPasswordCheck(this.#options.moves?.passwordFor, MAX_FORECAST_ACCOUNTS);
    for (const { mover, hasOpenSession } of Array.from(this.#connections))
      yield hasOpenSession && mover && this.#options.moves?.keepsSessions
        ? { reason: mover.predictFailover(isPasswordMissing) }
        : null;
  }

  endSessions(): void {
    for (const connection of this.#connections)
      if ((connection.destination && connection.phase !== "opening") || connection.mover?.isParked)
        connection.destroy();
  }

  /** Puts all held clients into the admission queue. */
  #queueHeld(): void {
    const held = [...this.#connections].filter(({ phase }) => phase === "held");
    this.#waiting = new Set(held);
    this.#urgent = new Set(held.filter(({ mover }) => !mover?.isDormant));
    this.#pace = new AdmissionPacer(this.#options.now());
  }

  readonly #admitOrphans = (): void => {
    this.#orphanTimer = null;
    this.#admit(INITIAL_ADMISSIONS);
  };

  #queueOrphans(): void {
    for (const connection of this.#connections) {
      if (connection.phase !== "held" || !connection.mover?.isDormant) continue;
      connection.mover?.followHandover();
      this.#waiting.add(connection);
      if (connection.mover?.isOrphan) this.#orphanTimer ??= setTimeout(this.#admitOrphans, ORPHAN_DELAY_MS).unref();
    }
    this.#orphanTimer?.refresh();
  }

  /**
   * Returns how much longer a client may wait because others are being saved or admitted first. Returns 0 if it is
   * waiting only for a server. Spec: DOOR-5
   */
  #turnWaitMs(connection: Connection): number {
    if (connection.phase === "opening" && this.#admitted.delete(connection)) return this.#options.dialTimeoutMs;
    const { moves, holdTimeoutMs, now } = this.#options;
    if (this.#isPreparing && connection.mover?.isDormant && this.isAccepting) return holdTimeoutMs;
    const isQueued = this.#waiting.has(connection) && this.#destinations().length > 0;
    const progressMs = Math.max(isQueued ? this.#pace.latestMs : -Infinity, moves?.latestSaveMs ?? -Infinity);
    return Math.max(0, progressMs + holdTimeoutMs - now(), this.#heldUntilMs - now());
  }

  /** Stops listening and ends every connection; resolves when every client's socket is closed. */
  close(): Promise<void> {
    if (this.#proofTimer) clearTimeout(this.#proofTimer);
    this.#proofTimer = null;
    this.#isListening = false;
    this.#refusals.close();
    this.#missingHeaders.close();
    this.#earlyEnds.close();
    const isClosed = new Promise<void>((resolve) => {
      this.#server.close(() => resolve());
    });
    for (const connection of this.#connections) connection.destroy();
    for (const client of this.#unproxied) client.destroy();
    return isClosed;
  }

  #accept(client: Socket): void {
    this.#created += 1;
    keepAlive(client);
    if (this.#options.acceptProxy) this.#receiveHeader(client);
    else this.#serve(client, null);
  }

  #receiveHeader(client: Socket): void {
    this.#unproxied.add(client);
    client.once("close", () => this.#unproxied.delete(client));
    receiveProxyHeader(client, {
      onHeader: (header) => {
        this.#unproxied.delete(client);
        this.#serve(client, header);
        client.resume();
      },
      onMissing: (early) => {
        this.#missingHeaders.raise();
        this.#options.protocol.refuse(client, early, this.#options.refusals.unproxied);
      },
    });
  }

  /** `header` is the load balancer's PROXY header for this client, if there is one. */
  #serve(client: Socket, header: Buffer | null): void {
    const connection = new Connection(client, this.#contextFor(client, header), header);
    this.#connections.add(connection);
    if (!this.#isEnabled) connection.stopWaiting();
  }

  /** Lets up to `turns` waiting clients dial. A client that cannot dial does not count towards that number. */
  #admit(turns: number): void {
    for (let left = turns; left > 0;) {
      const [connection] = this.#urgent.size > 0 ? this.#urgent : this.#waiting;
      if (!connection) return;
      if (connection.mover?.isDormant && (this.#orphanTimer || this.#countIdleRestores() >= MAX_IDLE_RESTORES)) return;
      this.#urgent.delete(connection);
      this.#waiting.delete(connection);
      connection.onRoute("changed");
      if (connection.phase !== "opening") continue;
      this.#admitted.add(connection);
      if (connection.mover?.isDormant) this.#idleRestores.add(connection);
      left -= 1;
    }
  }

  #countIdleRestores(): number {
    for (const connection of this.#idleRestores)
      if (!connection.mover?.isParked || connection.destination === null) this.#idleRestores.delete(connection);
    return this.#idleRestores.size;
  }

  /** With `isLetIn`, the result includes the server that a switch is leaving. */
  #destinations(isLetIn = false): Destination[] {
    if (!this.#isEnabled) return [];
    const { dialable, dialableInHold = dialable } = this.#options.rules;
    const destinations = (isLetIn ? dialableInHold : dialable)(this.#route, this.#options.now());
    const isOpen = (member: MemberName): boolean => !this.#drained.has(member) && (isLetIn || member !== this.#vacated);
    return destinations.filter(({ target, isFallback }) => isFallback || isOpen(target.member));
  }

  #createDestinationPicker(choose: ChooseDestination): ConnectionContext["nextDestination"] {
    return (tried, { isMoving, isLetIn }) => {
      const usual = this.#destinations();
      const open = usual.length === 0 && isLetIn ? this.#destinations(true) : usual;
      const untried = open.filter(({ target }) => !tried.has(target.member));
      // A restored session would not be read-only on the primary, so it cannot use the fallback.
      return choose(isMoving ? untried.filter(({ isFallback }) => !isFallback) : untried);
    };
  }

  #contextFor(client: Socket, header: Buffer | null): ConnectionContext<Connection> {
    if (!this.#options.isSticky) return this.#context;
    const { choose, leave } = this.#sticky.join(header ? readClientAddress(header) : (client.remoteAddress ?? ""));
    client.once("close", leave);
    return { ...this.#context, nextDestination: this.#createDestinationPicker(choose) };
  }

  #makeContext(): ConnectionContext<Connection> {
    const { protocol, now, dialTimeoutMs, holdTimeoutMs, lookup, sendProxy, nextCarrier, rules, refusals } =
      this.#options;
    return {
      protocol,
      now,
      sendProxy,
      acceptProxy: this.#options.acceptProxy,
      nextCarrier,
      holdTimeoutMs,
      dialTimeoutMs,
      lookup,
      moves: this.#options.moves,
      gate: this.#options.gate,
      cancels: this.#options.cancels,
      isForReaders: this.#options.service === "read-only",
      nextDestination: this.#createDestinationPicker(this.#leastLoaded),
      // Every switch ends the sessions of readers that have fallen back to the primary.
      isVacated: ({ target, isFallback }) => (isFallback ? this.#vacated !== null : target.member === this.#vacated),
      isPreparing: () => this.#isPreparing,
      mayMove: (from, to) => rules.mayMove?.(from, to) ?? true,
      prioritize: (connection) => {
        if (this.#waiting.has(connection)) this.#urgent.add(connection);
        else if ((this.#isPreparing || this.#options.gate.isOpen) && connection.phase === "held")
          connection.onRoute("renewed");
        // No idle session is being restored, whose end would admit this one.
        if (this.#orphanTimer && this.#urgent.size === 1) this.#admit(1);
      },
      reachable: () => rules.reachable(this.#route, now()),
      covers: (destination) => rules.covers(this.#route, destination, now()),
      coveredForMs: (destination) => coveredForMs(rules, this.#route, destination, now()),
      isSuperseded: (destination) => rules.isSuperseded(this.#route, destination),
      wasServerSeenAfter: this.wasServerSeenAfter,
      refusal: () => (this.#isEnabled ? refusals.unavailable : refusals.offline),
      failed: (member, why) => this.#onServerFailed(member, why),
      foundDown: (destination) => {
        this.#route = rules.foundDown?.(this.#route, destination, now()) ?? this.#route;
      },
      endedEarly: () => {
        if (this.#isListening) this.#earlyEnds.raise();
      },
      openingBegan: (member) => this.#spread.began(member),
      openingEnded: (member) => this.#spread.ended(member),
      turnWaitMs: (connection) => this.#turnWaitMs(connection),
      turnEnded: (responseMs) => {
        this.#admit(responseMs === null ? 1 : this.#pace.recordResponse(responseMs, now()));
        // This is deferred because the connection changes its phase only after this call returns.
        queueMicrotask(() => this.#notifyIfHeld());
      },
      sessionBegan: (member) => this.#sessionBegan(member),
      sessionEnded: (member) => this.#sessionEnded(member),
      refused: () => {
        this.#refused += 1;
        this.#refusals.raise();
      },
      closed: (connection) => {
        this.#connections.delete(connection);
        this.#urgent.delete(connection);
        this.#waiting.delete(connection);
      },
    };
  }

  #sessionBegan(member: MemberName): void {
    this.#spread.began(member);
    this.#spread.served(member);
    this.#count(member, { created: 1, active: 1 });
  }

  #sessionEnded(member: MemberName): void {
    this.#spread.ended(member);
    this.#count(member, { created: 0, active: -1 });
  }

  #count(member: MemberName, by: SessionCounts): void {
    const { created, active } = this.#served.get(member) ?? { created: 0, active: 0 };
    this.#served.set(member, { created: created + by.created, active: active + by.active });
  }

  /**
   * Logs each distinct route once. This filter is needed because every renewal counts as a change while the server
   * refuses connections.
   */
  #logRoute(route: AnyRoute): void {
    const { log, service } = this.#options;
    const routeKey = JSON.stringify({ ...route, validMs: 0, heardMsAgo: 0, holdMs: 0 });
    if (routeKey === this.#lastRoute) return;
    this.#lastRoute = routeKey;
    this.#lastFailure = "";
    log.info({ service, route, connections: this.#connections.size }, "the route changed");
  }

  /**
   * Reports that a server has failed a client. The same failure is logged once, not once per waiting client and retry.
   */
  #onServerFailed(member: MemberName, why: string): void {
    this.#spread.failed(member, this.#options.now());
    const failure = `${member}: ${why}`;
    if (failure !== this.#lastFailure) this.#warn({ member, why }, "a server failed a client");
    this.#lastFailure = failure;
    if (this.#isListening) this.#options.onProblem();
  }

  /**
   * Logs how many clients were refused since the last such line, so that many refusals cannot flood the log.
   * Spec: LOG-1
   */
  #logRefusals(): void {
    this.#warn({ state: this.state, clients: this.#refused }, "clients were refused");
    this.#refused = 0;
  }

  #warn(fields: object, message: string): void {
    this.#options.log.warn({ service: this.#options.service, ...fields }, message);
  }

  /**
   * Sets a timer that cuts sessions whose proof (the time-limited permission to forward to their server) has been
   * expired for the hold timeout. A paused session cannot notice that its server has died, and would wait forever.
   * Proofs that expired at or before `afterMs` have already been handled. Spec: DOOR-5
   */
  #watchProof(afterMs = Number.NEGATIVE_INFINITY): void {
    if (this.#proofTimer) clearTimeout(this.#proofTimer);
    this.#proofTimer = null;
    const { rules, now, holdTimeoutMs } = this.#options;
    const endMs = Math.min(...rules.proofEndsMs(this.#route).filter((instant) => instant > afterMs));
    if (endMs === Number.POSITIVE_INFINITY) return;
    const cutMs = endMs + holdTimeoutMs;
    this.#proofTimer = setTimeout(
      () => {
        if (now() < cutMs) {
          this.#watchProof(afterMs);
          return;
        }
        this.#cutUnproved(endMs);
        this.#watchProof(endMs);
      },
      Math.max(1, Math.ceil(cutMs - now())),
    );
  }

  /** Cuts the connections whose route expired at or before `endMs` and has not been renewed. */
  #cutUnproved(endMs: number): void {
    const { rules } = this.#options;
    const unproved = [...this.#connections].filter(
      ({ destination }) => destination !== null && !rules.covers(this.#route, destination, endMs),
    );
    if (unproved.length === 0) return;
    this.#warn({ route: this.#route }, "no proof came: the sessions that waited for it are cut");
    for (const connection of unproved) connection.onProofTimeout();
  }
}
