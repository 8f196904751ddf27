/** How a service of the connector interprets its routes: functions over a state of its own. */
import type { Route, Upstream } from "../../domain/messages.ts";
import type { Epoch } from "../../domain/reign.ts";

export type ReadWriteRoute = Extract<Route, { service: "read-write" }>;
export type ReadOnlyRoute = Extract<Route, { service: "read-only" }>;

/** What a session is bound to for its whole life: one server at one address, chosen in one epoch. */
export interface Destination {
  epoch: Epoch;
  target: Upstream;
  /** Set for a reader's destination to the primary: it comes after every replica, and its proof is the writers'. */
  isFallback?: boolean;
  /** The earlier epoch of which this primary has every commit, because a switch has handed over to it. */
  inherits?: Epoch | undefined;
}

/** `changed`: waiting connections may find another server than before. `renewed`: at most, the proof runs longer. */
export type RouteChange = "ignored" | "renewed" | "changed";

/** Every instant is in ms of the connector's clock. */
export interface RouteRules<State, AnyRoute extends Route> {
  /** The state before the first route. */
  unheard: State;
  /** Takes a route that answers a request sent at `sentMs`. */
  accept: (state: State, route: AnyRoute, sentMs: number) => { state: State; change: RouteChange };
  /** Takes note that no server was running on `destination` at `nowMs`; absent where that changes nothing. */
  foundDown?: (state: State, destination: Destination, nowMs: number) => State;
  /** Where a new connection may be dialled at `nowMs`; none when it has to wait. */
  dialable: (state: State, nowMs: number) => Destination[];
  /** Where sessions may be open at `nowMs`, also while new connections have to wait. */
  reachable: (state: State, nowMs: number) => Destination[];
  /** Whether bytes may pass on `destination` at `nowMs`. */
  covers: (state: State, destination: Destination, nowMs: number) => boolean;
  /** Whether `destination` is over for good. */
  isSuperseded: (state: State, destination: Destination) => boolean;
  /** Whether a session that has left `from` may continue on `to` without being told; absent where it always may. */
  mayMove?: (from: Destination, to: Destination) => boolean;
  /** For each proof the first instant at which it no longer holds; empty while no server is named. */
  proofEndsMs: (state: State) => number[];
}

/** For how long after `nowMs` bytes may pass on `destination` at least: until the first proof ends. Spec: DOOR-2 */
export function coveredForMs<State>(
  rules: Pick<RouteRules<State, Route>, "covers" | "proofEndsMs">,
  state: State,
  destination: Destination,
  nowMs: number,
): number {
  if (!rules.covers(state, destination, nowMs)) return 0;
  return Math.min(...rules.proofEndsMs(state).filter((endMs) => endMs > nowMs)) - nowMs;
}

export function sameTarget(a: Upstream, b: Upstream): boolean {
  return a === b || (a.member === b.member && a.host === b.host && a.port === b.port);
}
