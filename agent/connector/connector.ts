/**
 * The listeners for applications: one for writers, and one for readers if it is configured.
 *
 * They forward bytes, and parse only a client's first packets. Bytes are forwarded only under a proof: a time-limited
 * assurance that the primary still reigns, or that a replica is fit to serve reads. So a second writer gets no traffic
 * through a connector, even after this process or its whole machine has hung. If there is no server, a client is held
 * without an error until a timeout.
 */
import type { LookupFunction, Socket } from "node:net";
import type {
  ConnectorOrders,
  ConnectorReport,
  Route,
  FailoverForecast,
  SessionMoves,
} from "#shared/domain/messages.ts";
import type { DataserviceName, MemberName } from "#shared/domain/names.ts";
import type { InspectSession } from "../engine/session-state.ts";
import { CancelGuard } from "./cancel-guard.ts";
import type { Carrier } from "./carrier/carrier.ts";
import type { SendProxy } from "./connection-context.ts";
import { DrainGate } from "./drain-gate.ts";
import { Forecast, type PredictedCut } from "./forecast.ts";
import { createMissingPasswordCheck } from "./keep/missing-passwords.ts";
import type { MoveCounts } from "./keep/move-counts.ts";
import { type Keeping, Moves } from "./keep/moves.ts";
import { prepareSessions } from "./keep/preparation.ts";
import { Snapshots } from "./keep/snapshots.ts";
import { Listener, type SessionCounts } from "./listener.ts";
import type { ConnectorLog, WireProtocol } from "./protocol/wire-protocol.ts";
import { type FallbackState, READ_ONLY_OR_PRIMARY } from "#shared/core/connector/read-only.ts";
import { POSTGRES_PROTOCOL } from "./protocol/postgres.ts";
import type { ClientError } from "./refusal.ts";
import { READ_WRITE, type RouteState } from "#shared/core/connector/route-proof.ts";
import type { ReadWriteRoute } from "#shared/core/connector/route-rules.ts";
import { ThrottledSignal } from "../os/throttled-signal.ts";

export interface ConnectorOptions {
  /** Appears in the error messages for refused clients. */
  dataservice: DataserviceName;
  listenHost: string;
  /** The port for writers; 0 lets the system choose. */
  listenPort: number;
  /** The port for readers; 0 lets the system choose. Without it there is no listener for readers. */
  readOnlyPort?: number | undefined;
  /** Whether readers are sent to the primary when no replica can serve them. */
  readOnlyFallback?: boolean | undefined;
  /** Whether the readers of one client address go to one replica. */
  readOnlySticky?: boolean | undefined;
  /** How long a client waits for a server, counted from its accept, and how long a session waits for a new proof. */
  holdTimeoutMs?: number;
  /** The timeout for establishing one TCP connection to a server. */
  dialTimeoutMs: number;
  /** The wire protocol of clients and servers. The default is PostgreSQL's. */
  protocol?: WireProtocol;
  /** Resolves a server's name; the system's resolver by default. */
  lookup?: LookupFunction;
  /** Whether every client comes through a load balancer that sends a PROXY protocol header. */
  acceptProxy?: boolean;
  /**
   * Whether to send servers the client's address with the PROXY protocol. A number means yes, and gives the port to
   * connect to on their hosts.
   */
  sendProxy?: SendProxy;
  /**
   * The forwarding threads, to which busy sessions are assigned round-robin. They check a route's expiry on the boot
   * clock, so `now` must run at the same rate as that clock.
   */
  carriers?: readonly Carrier[];
  /** If set, idle sessions move to the next server in a switch. */
  keeping?: Keeping | undefined;
  /** A monotonic clock in ms. The send times passed to `setRoute` must come from the same clock. */
  now: () => number;
  /** A dial failed or a server ended a session: a failover may be under way. Called at most once in 50 ms. */
  onProblem: () => void;
  /**
   * Called when a step that a switch waits for is complete: new writers are being held, or the preparation has
   * finished, or all moving sessions have been saved or restored. `report` has the details.
   */
  onHeld: () => void;
  /** Without it, every cancel is sent. */
  inspectSession?: InspectSession;
  log: ConnectorLog;
}

const DEFAULT_HOLD_TIMEOUT_MS = 30_000;
const TROUBLE_INTERVAL_MS = 50;

export class Connector {
  /**
   * Whether the coordinator's last reply said that the dataservice is only monitored, not managed. Refused clients are
   * then told so.
   */
  isWatched = false;
  /** Null unless sessions are kept in a failover. */
  readonly snapshots: Snapshots | null;
  readonly cancels: CancelGuard;
  readonly #options: ConnectorOptions;
  readonly #troubleSignal: ThrottledSignal;
  readonly #readWrite: Listener<RouteState, ReadWriteRoute>;
  readonly #readOnly: Listener<FallbackState, Route> | null;
  /** Null unless the connector takes part in logins. */
  readonly #logins: Moves | null;
  /** The same object as `#logins` if the connector also keeps sessions, otherwise null. */
  readonly #moves: Moves | null;
  readonly #gate: DrainGate;
  readonly #forecast = new Forecast(() => this.#predictCuts());
  readonly #failoverForecast = new Forecast(() => this.#readWrite.predictFailover());
  /** The latest epoch that has had a primary, until a later one begins. */
  #servedEpoch: number | null = null;
  /** The latest switch or failover that moved sessions. `isHolding` is true until writers are admitted again. */
  #switch: { epoch: number; isHolding: boolean; preparedFor?: number } | null = null;
  /** Set from the first route with `prepareFor` until writers are held or the switch is cancelled. */
  #preparation: { op: number; ended: AbortController } | null = null;
  #newestRouteMs = -Infinity;
  /**
   * How many sessions still had to be saved, and how many to be restored, at the last change. The coordinator waits for
   * these counts to reach zero.
   */
  #pendingMoves = { leaving: 0, parked: 0 };
  #isEnabled = true;

  constructor(options: ConnectorOptions) {
    this.#options = options;
    this.#troubleSignal = new ThrottledSignal(TROUBLE_INTERVAL_MS, options.onProblem);
    const { listenHost, listenPort, readOnlyPort, dialTimeoutMs, lookup, now, log } = options;
    const { acceptProxy = false, sendProxy = false, protocol = POSTGRES_PROTOCOL, carriers = [] } = options;
    const holdTimeoutMs = options.holdTimeoutMs ?? DEFAULT_HOLD_TIMEOUT_MS;
    const onProblem = (): void => this.#troubleSignal.raise();
    let sessions = 0;
    const nextCarrier = (): Carrier | null => carriers[sessions++ % carriers.length] ?? null;
    this.#logins = options.keeping ? new Moves(options.keeping, log, () => this.#notifyIfMovesDone()) : null;
    this.#moves = this.#logins?.keepsSessions ? this.#logins : null;
    const [ports, keepsSessions] = [() => this.#listeners(), this.#moves !== null];
    this.#gate = new DrainGate({ ports, keepsSessions, now, onProgress: options.onHeld });
    this.snapshots = this.#moves?.keepsInFailover ? new Snapshots(() => this.#readWrite.listMovable(), now) : null;
    this.cancels = new CancelGuard({
      inspect: options.inspectSession ?? (() => Promise.resolve(null)),
      findSession: (target) => this.#readWrite.findSession(target) ?? this.#readOnly?.findSession(target),
      log,
    });
    const passing = {
      acceptProxy,
      sendProxy,
      nextCarrier,
      moves: this.#logins,
      gate: this.#gate,
      cancels: this.cancels,
    };
    const common = { protocol, listenHost, holdTimeoutMs, dialTimeoutMs, lookup, ...passing, now, onProblem, log };
    this.#readWrite = new Listener({
      ...common,
      service: "read-write",
      rules: READ_WRITE,
      listenPort,
      refusals: buildRefusals({ ...options, holdTimeoutMs }, "no primary", () => this.isWatched),
    });
    this.#readOnly =
      readOnlyPort === undefined
        ? null
        : new Listener({
            ...common,
            service: "read-only",
            rules: READ_ONLY_OR_PRIMARY,
            listenPort: readOnlyPort,
            isSticky: options.readOnlySticky,
            refusals: buildRefusals(
              { ...options, holdTimeoutMs },
              describeMissingReadServer(options),
              () => this.isWatched,
            ),
          });
  }

  /**
   * Listens on each port. If one is unavailable, this rejects with the system error, which names the port. The other
   * port still serves, and calling again retries the missing one. `readOnlyPort` is null without a listener for
   * readers. `passed` maps ports to sockets that already listen on `listenHost`.
   */
  async start(passed?: ReadonlyMap<number, Socket>): Promise<{ port: number; readOnlyPort: number | null }> {
    const starting = this.#listeners().map((listener) => listener.start(passed));
    await Promise.allSettled(starting);
    const [port = 0, readOnlyPort = null] = await Promise.all(starting);
    return { port, readOnlyPort };
  }

  /**
   * Applies the routes of one reply. Replica lists come first, because readers fall back to the primary only when no
   * replica can serve them. Spec: READ-3
   */
  setRoutes(routes: readonly Route[], sentMonoMs: number): void {
    const isForWriters = ({ service }: Route): number => (service === "read-write" ? 1 : 0);
    const ordered = routes.toSorted((a, b) => isForWriters(a) - isForWriters(b));
    for (const route of ordered) this.setRoute(route, sentMonoMs);
  }

  /**
   * Applies a route from the reply to a request that was sent at `sentMonoMs`, on the `now` clock. Outdated routes are
   * ignored. A higher epoch, or another target in the same epoch, cuts all writers' sessions before this returns. A
   * replica list cuts the readers' sessions on servers that it does not include. Spec: POLL-1
   */
  setRoute(route: Route, sentMonoMs: number): void {
    const sentMs = Math.min(sentMonoMs, this.#options.now());
    switch (route.service) {
      case "read-write":
        if (this.#options.readOnlyFallback) this.#readOnly?.setRoute(route, sentMs);
        return this.#setWritersRoute(route, sentMs);
      case "read-only":
        this.#readOnly?.setRoute(route, sentMs);
    }
  }

  #setWritersRoute(route: ReadWriteRoute, sentMs: number): void {
    // This comes first, because sessions look at the gate when they get the route.
    if (sentMs >= this.#newestRouteMs) {
      this.cancels.isAsync = route.isAsync === true;
      if (route.round) this.#gate.isDraining = true;
      else if (!route.hold) this.#gate.reset();
    }
    const isFailover = this.#beginFailover(route);
    const change = this.#readWrite.setRoute(route, sentMs);
    if (change === "ignored") return;
    if (isFailover) this.#pendingMoves = this.#countMoving();
    if (route.target) this.#servedEpoch = route.epoch;
    this.#moves?.ended.forgetIfOutlived(this.#readWrite.wasServerSeenAfter);
    this.#followSwitch(route);
    if (sentMs >= this.#newestRouteMs) {
      this.#followPreparation(route);
      this.#gate.follow(route.round);
    }
    this.#newestRouteMs = Math.max(this.#newestRouteMs, sentMs);
    if (change === "changed" && route.hold) this.#readWrite.onceHeld(this.#options.onHeld);
  }

  /** Starts counting sessions if the route ends an epoch without a switch. Returns whether it does. Spec: KEEP-8 */
  #beginFailover(route: ReadWriteRoute): boolean {
    const epoch = this.#servedEpoch;
    if (epoch === null || route.epoch <= epoch) return false;
    this.#servedEpoch = null;
    this.snapshots?.leaveOldPrimary();
    if (!this.#moves?.keepsInFailover || this.#switch?.isHolding) return false;
    this.#switch = { epoch, isHolding: false };
    this.#moves.beginFailover();
    return true;
  }

  /**
   * During a switch, moves writers off the primary and readers off its successor, until writers are admitted again.
   * Spec: KEEP-2
   */
  #followSwitch({ epoch, target, switchTo }: ReadWriteRoute): void {
    if (!this.#moves) return;
    const { isAccepting } = this.#readWrite;
    if (this.#switch?.isHolding) {
      if (!isAccepting) return;
      this.#switch.isHolding = false;
      for (const listener of this.#listeners()) listener.vacate(null);
    } else if (switchTo !== undefined && target && !isAccepting) {
      this.#switch = { epoch, isHolding: true };
      if (!this.#preparation) this.#moves.beginSwitch();
      this.#readWrite.vacate(target.member);
      this.#readOnly?.vacate(switchTo);
      this.#pendingMoves = this.#countMoving();
    }
  }

  /**
   * Starts or cancels the preparation for a switch, as the route asks. Catalogs are read and idle sessions are saved in
   * advance, so that this work is done before any client is held. Spec: KEEP-7
   */
  #followPreparation({ epoch, target, prepareFor }: ReadWriteRoute): void {
    if (!this.#moves || prepareFor?.op === this.#preparation?.op) return;
    this.#preparation?.ended.abort();
    this.#preparation = null;
    if (!prepareFor || !target) return;
    const [{ op }, ended] = [prepareFor, new AbortController()];
    this.#preparation = { op, ended };
    this.#switch = { epoch, isHolding: false };
    this.#moves.beginSwitch();
    const { signal } = ended;
    const sessions = [
      ...this.#readWrite.prepare(target.member, signal),
      ...(this.#readOnly?.prepare(prepareFor.target, signal, prepareFor.readersMs) ?? []),
    ];
    const isPasswordMissing = createMissingPasswordCheck(this.#moves.passwordFor);
    void prepareSessions(sessions, { readersMs: prepareFor.readersMs, isPasswordMissing }, signal).finally(() => {
      if (signal.aborted) return;
      this.#switch = { epoch, isHolding: false, preparedFor: op };
      this.#options.onHeld();
    });
  }

  #countMoving(): Pick<SessionMoves, "leaving" | "parked"> {
    const all = this.#listeners().map(({ moving }) => moving);
    return all.reduce((a, b) => ({ leaving: a.leaving + b.leaving, parked: a.parked + b.parked }));
  }

  #notifyIfMovesDone(): void {
    const before = this.#pendingMoves;
    if (!this.#switch?.isHolding && before.leaving + before.parked === 0) return;
    this.#pendingMoves = this.#countMoving();
    const { leaving, parked } = this.#pendingMoves;
    if ((leaving === 0 && before.leaving > 0) || (parked === 0 && before.parked > 0)) this.#options.onHeld();
  }

  /** The counts of moved and cut sessions over all switches since the start. Null without `keep_sessions`. */
  get moveTotals(): MoveCounts | null {
    return this.#moves?.totals ?? null;
  }

  /**
   * Applies what operators have set: whether the connector is online, and which replicas are draining. Also records
   * which members are in other sites. Existing sessions on a draining replica continue. Spec: ROUTER-1, ROUTER-2
   */
  applyOrders({ order, draining, remote }: ConnectorOrders): void {
    this.setEnabled(order === "online");
    if (order === "offline") for (const listener of this.#listeners()) listener.endSessions();
    this.#readOnly?.setRemote(new Set(remote));
    this.#readOnly?.drain(new Set(draining));
  }

  /**
   * Sets the connector online or offline. Offline, it refuses new and waiting clients at once, and open sessions
   * continue while their route is valid.
   */
  setEnabled(isEnabled: boolean): void {
    if (this.#isEnabled === isEnabled) return;
    this.#isEnabled = isEnabled;
    this.#options.log.info({ isEnabled }, "the operator set the connector online or offline");
    for (const listener of this.#listeners()) listener.setEnabled(isEnabled);
  }

  /** What the agent reports with its next poll: the state of the listener for writers, and the counts of both. */
  report(): ConnectorReport {
    const counts = this.#listeners().map((listener) => listener.counts);
    const { created, active } = sum(counts);
    const members = new Set(counts.flatMap(({ served }) => [...served.keys()]));
    const targets = [...members].map((member) => {
      const served = sum(servedBy(member, counts));
      return { member, created: served.created, active: served.active };
    });
    const sessions = this.#sessionMoves();
    const failover = this.snapshots && { failover: this.#predictFailover() };
    const forecast = { keepsSessions: this.#moves !== null, wouldCut: this.#forecast.read(), ...failover };
    const [{ state }, { report: round }] = [this.#readWrite, this.#gate];
    return {
      pid: process.pid,
      state,
      created,
      active,
      targets,
      ...(sessions && { sessions }),
      forecast,
      ...(round && { round }),
    };
  }

  *#predictCuts(): Generator<PredictedCut> {
    for (const listener of this.#listeners()) yield* listener.predictCuts();
  }

  #predictFailover(): FailoverForecast {
    const counts = this.#failoverForecast.read();
    const kept = counts.find(({ reason }) => reason === "kept")?.count ?? 0;
    return { kept, cut: counts.filter(({ reason }) => reason !== "kept") };
  }

  #sessionMoves(): SessionMoves | null {
    if (!this.#moves || !this.#switch) return null;
    const { moved, cut } = this.#moves.latest;
    const { epoch, preparedFor } = this.#switch;
    const { leaving, parked } = this.#countMoving();
    // While the gate is open a saved session may return to its server, so the switch must keep waiting.
    const awaited = Math.max(leaving, this.#gate.isOpen ? 1 : 0);
    return { epoch, ...(preparedFor !== undefined && { preparedFor }), leaving: awaited, parked, moved, cut };
  }

  /** The file descriptors of the listening sockets. */
  get descriptors(): number[] {
    return this.#listeners()
      .map(({ descriptor }) => descriptor)
      .filter((descriptor) => descriptor >= 0);
  }

  get hasClients(): boolean {
    return this.#listeners().some(({ hasClients }) => hasClients);
  }

  /** Leaves new clients to another process. Existing clients are served as before. */
  stopAccepting(): void {
    for (const listener of this.#listeners()) listener.stopAccepting();
  }

  /** Stops listening and ends every connection; resolves when every client's socket is closed. */
  async close(): Promise<void> {
    this.#troubleSignal.close();
    this.#forecast.close();
    this.#failoverForecast.close();
    this.snapshots?.close();
    this.#gate.reset();
    await Promise.all(this.#listeners().map((listener) => listener.close()));
    this.#preparation?.ended.abort();
    this.#logins?.close();
    await Promise.all((this.#options.carriers ?? []).map((carrier) => carrier.close()));
  }

  #listeners() {
    return this.#readOnly ? [this.#readWrite, this.#readOnly] : [this.#readWrite];
  }
}

function servedBy(member: MemberName, counts: { served: ReadonlyMap<MemberName, SessionCounts> }[]): SessionCounts[] {
  return counts.flatMap(({ served }) => served.get(member) ?? []);
}

function sum(counts: SessionCounts[]): SessionCounts {
  return counts.reduce(
    (total, { created, active }) => ({ created: total.created + created, active: total.active + active }),
    { created: 0, active: 0 },
  );
}

function describeMissingReadServer({ readOnlyFallback }: ConnectorOptions): string {
  return readOnlyFallback ? "neither a replica within max_latency nor a primary" : "no replica within max_latency";
}

/** `missing` describes the server that is unavailable, such as "no primary". */
function buildRefusals(
  { dataservice, holdTimeoutMs }: { dataservice: DataserviceName; holdTimeoutMs: number },
  missing: string,
  isWatched: () => boolean,
): { unavailable: ClientError; offline: ClientError; unproxied: ClientError } {
  return {
    get unavailable() {
      if (isWatched()) {
        const hint = "Connect as before. Connectors let clients through after `adopt` in the console.";
        return { message: `dataservice '${dataservice}' is only watched`, hint };
      }
      return {
        message: `${missing} of dataservice '${dataservice}' is available: held for ${holdTimeoutMs / 1_000} s`,
        hint: "Nothing was executed: connecting again is safe. `ls` in the console shows what the dataservice waits for.",
      };
    },
    offline: {
      message: `the connector of dataservice '${dataservice}' is offline`,
      hint: "An operator took it offline: use another one. `router HOST online` in the console lets clients in again.",
    },
    unproxied: {
      message: `the connector of dataservice '${dataservice}' serves clients of its load balancer alone`,
      hint: "accept_proxy is set in its agent.toml: connect to the load balancer, or to another connector.",
    },
  };
}
