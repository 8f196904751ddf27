/**
 * The interface by which each port of the connector interprets its routes: pure functions over that port's own state.
 */
import type { Route, Upstream } from "../../domain/messages.ts";
import type { Epoch } from "../../domain/reign.ts";

export type ReadWriteRoute = Extract<Route, { service: "read-write" }>;
export type ReadOnlyRoute = Extract<Route, { service: "read-only" }>;

/** What a session is bound to for its whole life: one server at one address, chosen in one epoch. */
export interface Destination {
  epoch: Epoch;
  target: Upstream;
  /**
   * Set if a reader is sent to the primary. This destination is tried after every replica, and needs a valid read-write
   * route.
   */
  isFallback?: boolean;
  /** Set if this primary took over without a loss: the earlier epoch from which it has every commit. */
  inherits?: Epoch | undefined;
}

/**
 * `changed`: waiting connections should try again, because the usable servers may differ. `renewed`: at most the
 * route's expiry has moved.
 */
export type RouteChange = "ignored" | "renewed" | "changed";

/** All times are in ms on the connector's clock. */
export interface RouteRules<State, AnyRoute extends Route> {
  /** The state before the first route. */
  initial: State;
  /** Applies a route that answers a request sent at `sentMs`. */
  accept: (state: State, route: AnyRoute, sentMs: number) => { state: State; change: RouteChange };
  /** Records that no server was running at `destination` at `nowMs`. Absent if the rules do not use that. */
  foundDown?: (state: State, destination: Destination, nowMs: number) => State;
  /** The destinations to which a new connection may be opened at `nowMs`; empty if the client has to wait. */
  dialable: (state: State, nowMs: number) => Destination[];
  /** Like `dialable`, for a client that a switch lets in although it holds new connections. Absent if it is the same. */
  dialableInHold?: (state: State, nowMs: number) => Destination[];
  /** The destinations on which sessions may be open at `nowMs`, even if new connections have to wait. */
  reachable: (state: State, nowMs: number) => Destination[];
  /** Whether data may be forwarded to and from `destination` at `nowMs`. */
  covers: (state: State, destination: Destination, nowMs: number) => boolean;
  /** Whether `destination` can never be used again. */
  isSuperseded: (state: State, destination: Destination) => boolean;
  /**
   * Whether a session that has left `from` may continue on `to` without its client being told. Absent if that is always
   * allowed.
   */
  mayMove?: (from: Destination, to: Destination) => boolean;
  /** Whether the server of the current route is known to have been running after `ms`. Absent if that is never known. */
  wasSeenAfter?: (state: State, ms: number) => boolean;
  /** When each of the current routes expires; empty while they name no server. */
  proofEndsMs: (state: State) => number[];
}

/**
 * For how long after `nowMs` data may certainly be forwarded on `destination`, which is until the first of the current
 * routes expires. Spec: DOOR-2
 */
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
