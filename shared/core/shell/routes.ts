/**
 * Supplies this host's connector with routes. They normally come with the coordinator's replies. While it does not
 * reply, the agents of the primary and the replicas are asked directly, each about its own server.
 */
import type { Clocks } from "../../domain/clocks.ts";
import type { ReaderRequest, Route, Upstream } from "../../domain/messages.ts";
import { RENEWAL_MS } from "../../domain/short-lease.ts";
import type { ReadOnlyRoute, ReadWriteRoute } from "../connector/route-rules.ts";
import type { AgentShell } from "./shell.ts";

/** How often peers are asked while routes run, and after they have expired. Polls may be too rare to keep them alive. */
const ASK_AGAIN_MS = { running: 200, expired: 1_000 };
/**
 * The primary's agent knows of a switch only once it blocks sessions, so its route would end the hold before that. Saved
 * sessions would return to that server, just before it terminates them. So a hold outlasts a few late polls.
 */
const HOLD_GRACE_MS = 3_000;

export interface RoutePorts {
  clocks: () => Clocks;
  hasConnector: () => boolean;
  /** The last known primary, as stored before this process started. */
  storedPrimary: () => string | null;
  /** Likewise the last list of replicas. */
  storedReaders: () => Route | undefined;
  /** Requests a route from another member's agent. `then` gets null if none arrives in time. */
  askRoute: (member: string, then: (route: Route | null) => void) => void;
  askReader: (member: string, request: ReaderRequest, then: (server: Upstream | null) => void) => void;
  /** `sentBootMs` is when the poll or request was sent, on the boot clock, which includes time in suspend. */
  onRoutes: (routes: Route[], sentBootMs: number) => void;
}

/** The coordinator's newest list of replicas, when it was last renewed, and since when each has failed to confirm it. */
interface ReplicaList {
  route: ReadOnlyRoute;
  sentBootMs: number;
  missedSince: Map<string, number>;
}

export class Routes {
  readonly #ports: RoutePorts;
  readonly #shell: AgentShell;
  /** When the longest-lived route expires, on the boot clock. */
  #provedUntilBootMs = Number.NEGATIVE_INFINITY;
  /** The primary according to the newest read-write route. */
  #primary: string | null = null;
  /** Until then the coordinator's last order to hold clients stands, on the boot clock. */
  #heldUntilBootMs = Number.NEGATIVE_INFINITY;
  #isRequestingRoute = false;
  #cancelNextRequest: () => void = () => {};
  #readers: ReplicaList | null = null;
  #isQueryingReplicas = false;

  constructor(ports: RoutePorts, shell: AgentShell) {
    this.#ports = ports;
    this.#shell = shell;
  }

  get letsClientsThrough(): boolean {
    return this.#ports.hasConnector() && this.#ports.clocks().bootMs < this.#provedUntilBootMs;
  }

  /** Handles the routes in the reply to a poll that was sent at `sent`. */
  handleRoutes(routes: readonly Route[], sent: Clocks): void {
    this.#cancelNextRequest();
    this.#applyRoutes(routes, sent);
    for (const route of routes) {
      if (route.service === "read-only") this.#readers = { route, sentBootMs: sent.bootMs, missedSince: new Map() };
    }
    // A coordinator that is taking over, or has no reports from the members yet, omits the routes that it does not
    // know. Spec: DOOR-6
    const writeRoute = routes.find((route) => route.service === "read-write");
    // The other half of the route's time is left for a peer to renew it.
    this.#heldUntilBootMs = sent.bootMs + (writeRoute?.hold ? Math.min(HOLD_GRACE_MS, writeRoute.validMs / 2) : 0);
    if (!writeRoute) this.requestRoutesFromPeers();
    else if (!routes.some(({ service }) => service === "read-only")) this.#renewReplicaList(writeRoute, sent);
  }

  #applyRoutes(routes: readonly Route[], sent: Clocks): void {
    this.#ports.onRoutes([...routes], sent.bootMs);
    this.#provedUntilBootMs = Math.max(this.#provedUntilBootMs, ...routes.map(({ validMs }) => sent.bootMs + validMs));
    for (const route of routes) {
      if (route.service === "read-write" && route.target) this.#primary = route.target.member;
    }
  }

  /**
   * Keeps requesting the read-write route from the primary's own agent, until the coordinator gives one. Spec: NET-2, NET-3
   */
  requestRoutesFromPeers(): void {
    const { storedPrimary, hasConnector, clocks, askRoute } = this.#ports;
    const member = this.#primary ?? storedPrimary();
    if (member === null || !hasConnector() || this.#shell.isStopped) return;
    this.#cancelNextRequest();
    const delayMs = this.letsClientsThrough ? ASK_AGAIN_MS.running : ASK_AGAIN_MS.expired;
    this.#cancelNextRequest = this.#shell.after(delayMs, () => this.requestRoutesFromPeers());
    if (this.#isRequestingRoute || clocks().bootMs < this.#heldUntilBootMs) return;
    // No route is requested from a host that an operator has removed, or whose last token was revoked. Spec: TOKEN-5
    if (this.#shell.state.live.barred.includes(member)) return;
    this.#isRequestingRoute = true;
    const sent = clocks();
    const onResponse = (route: Route | null): void => {
      this.#isRequestingRoute = false;
      // An agent can prove only its own lease, so a route to any other member is ignored.
      if (this.#shell.isStopped || route?.service !== "read-write" || route.target?.member !== member) return;
      this.#applyRoutes([{ ...route, heardMsAgo: 0 }], sent);
      this.#renewReplicaList(route, sent);
    };
    if (this.#isSelf(member)) onResponse(this.#shell.route());
    else askRoute(member, onResponse);
  }

  /**
   * Renews the list of replicas without the coordinator, by asking each replica on the last list about itself. The
   * result expires no later than the route from the primary's agent. A replica that pauses or loses its stream stays on
   * the list for one more validity period. Spec: READ-2
   */
  #renewReplicaList({ epoch, target, validMs }: ReadWriteRoute, sent: Clocks): void {
    const known = (this.#readers ??= this.#restoreReaders());
    if (!known || !target || this.#isQueryingReplicas || known.route.epoch > epoch) return;
    if (sent.bootMs - known.sentBootMs < Math.min(RENEWAL_MS, known.route.validMs / 4)) return;
    this.#isQueryingReplicas = true;
    const request = { primary: target.member, epoch, maxLatencyMs: known.route.maxLatencyMs };
    this.#queryReplicas(known.route.targets, request, (responses) => {
      this.#isQueryingReplicas = false;
      // If the coordinator has answered meanwhile, its list is newer.
      if (this.#shell.isStopped || this.#readers !== known) return;
      const targets = known.route.targets.flatMap((listed) => {
        const response = responses.find(({ member }) => member === listed.member);
        const missedSince = known.missedSince.get(listed.member) ?? sent.bootMs;
        if (response) known.missedSince.delete(listed.member);
        else known.missedSince.set(listed.member, missedSince);
        // A replica on the list of an earlier epoch may be the primary now, and must not get readers.
        const mayStay = listed.member !== target.member && sent.bootMs - missedSince < known.route.validMs;
        return response ?? (mayStay ? listed : []);
      });
      const route = { ...known.route, epoch, targets, validMs: Math.min(validMs, known.route.validMs) };
      known.sentBootMs = sent.bootMs;
      this.#ports.onRoutes([route], sent.bootMs);
    });
  }

  /** A stored list proves nothing. It only says whom to ask, so each replica counts as missing until it has confirmed. */
  #restoreReaders(): ReplicaList | null {
    const route = this.#ports.storedReaders();
    if (route?.service !== "read-only") return null;
    return {
      route,
      sentBootMs: -Infinity,
      missedSince: new Map(route.targets.map(({ member }) => [member, -Infinity])),
    };
  }

  /** `then` gets the replicas that confirm that they can serve readers. */
  #queryReplicas(replicas: readonly Upstream[], request: ReaderRequest, then: (targets: Upstream[]) => void): void {
    const responses = new Map<string, Upstream | null>();
    if (replicas.length === 0) return then([]);
    for (const { member } of replicas) {
      const onResponse = (response: Upstream | null): void => {
        // An agent can vouch only for its own server.
        responses.set(member, response?.member === member ? response : null);
        if (responses.size === replicas.length) then(replicas.flatMap((each) => responses.get(each.member) ?? []));
      };
      if (this.#isSelf(member)) onResponse(this.#shell.readable(request));
      else this.#ports.askReader(member, request, onResponse);
    }
  }

  #isSelf(member: string): boolean {
    return member === this.#shell.state.durable.host;
  }
}
