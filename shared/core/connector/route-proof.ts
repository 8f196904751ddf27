/**
 * Which primary the connector's read-write port may use, and until when.
 *
 * Each route to a primary is a "proof": a guarantee that its epoch lasts until some instant on this host's clock.
 * Proofs of one reign may arrive in any order, from the coordinator or from the primary's agent. Each is true by
 * itself, so the one that expires last counts. Whether and where new connections are accepted is decided by the newest
 * route.
 */
import type { Epoch } from "../../domain/reign.ts";
import { type Destination, type ReadWriteRoute, type RouteChange, type RouteRules, sameTarget } from "./route-rules.ts";

export interface RouteProof extends Destination {
  /** When the proof expires, in ms on the connector's clock. It is already invalid at this instant. */
  validUntilMs: number;
}

export interface RouteState {
  /** The highest epoch of any route received. */
  epoch: Epoch;
  /**
   * When the request for the newest route was sent, in ms on the connector's clock. That route has set `accepting` and
   * the target.
   */
  sentMs: number;
  /** The primary of `epoch`, and until when it is guaranteed to be the primary. Null while it is unknown. */
  proof: RouteProof | null;
  /**
   * Whether new connections may go to the proof's target. False if the newest route has no target, or has `hold` set.
   */
  accepting: boolean;
  /**
   * The latest instant at which the target's agent is known to have reported its server as the writable primary. Absent
   * if the routes have no `heardMsAgo`.
   */
  heardMs?: number;
  /** When a client last found no server running at the target. */
  downMs?: number;
}

export const NO_ROUTE: RouteState = { epoch: 0, sentMs: Number.NEGATIVE_INFINITY, proof: null, accepting: false };

/**
 * Applies a route that answers a request sent at `sentMs`. It ignores a lower epoch (a late reply) and times that are
 * not finite. Spec: SWITCH-2, DOOR-1
 */
export function acceptRoute(
  state: RouteState,
  route: ReadWriteRoute,
  sentMs: number,
): { state: RouteState; change: RouteChange } {
  const ignored = { state, change: "ignored" } as const;
  if (route.epoch < state.epoch && !isEpochAbandoned(state, route, sentMs)) return ignored;
  if (!Number.isFinite(sentMs) || !Number.isFinite(route.validMs)) return ignored;
  if (route.epoch !== state.epoch) return { state: stateFromRoute(route, sentMs), change: "changed" };
  const isNewest = sentMs >= state.sentMs;
  if (state.proof && route.target && sameTarget(state.proof.target, route.target)) {
    const proof = extendProof(state.proof, sentMs + route.validMs);
    return isNewest
      ? withAccepting({ ...state, proof, sentMs }, !route.hold)
      : { state: { ...state, proof }, change: "renewed" };
  }
  if (!isNewest) return ignored;
  if (route.target) return { state: stateFromRoute(route, sentMs), change: "changed" };
  return withAccepting({ ...state, sentMs }, false);
}

/** No reply is this late, and no lease of a replaced primary lasts this long after its successor's. */
const ABANDONED_AFTER_MS = 60_000;

/**
 * Whether the present epoch's primary has long been gone, and this route proves another. A primary can be lost with
 * local epochs that no coordinator ever learns of, so its successor can have a lower number. Spec: DOOR-3
 */
function isEpochAbandoned({ proof, sentMs: lastSentMs }: RouteState, route: ReadWriteRoute, sentMs: number): boolean {
  if (!proof || !route.target || route.validMs <= 0) return false;
  return sentMs - Math.max(lastSentMs, proof.validUntilMs) >= ABANDONED_AFTER_MS;
}

/** Like `acceptRoute`, but also records when the target's agent last reported. Spec: DOOR-7 */
function acceptRouteWithReportTime(
  before: RouteState,
  route: ReadWriteRoute,
  sentMs: number,
): ReturnType<typeof acceptRoute> {
  const { state, change } = acceptRoute(before, route, sentMs);
  if (change === "ignored" || route.heardMsAgo === undefined) return { state, change };
  const updated = { ...state, heardMs: Math.max(state.heardMs ?? -Infinity, sentMs - route.heardMsAgo) };
  return { state: updated, change: wasDownSinceReport(state) && !wasDownSinceReport(updated) ? "changed" : change };
}

/**
 * Whether the target was found down after its agent's last report. Every server starts read-only, so the next server to
 * answer there is not a primary, even though the route has not expired.
 *
 * A connector that no client used while the server was down has not noticed.
 * It leads to the read-only server until the agent reports or the route expires. Spec: DOOR-7
 */
function wasDownSinceReport({ heardMs = Infinity, downMs = -Infinity }: RouteState): boolean {
  return heardMs <= downMs;
}

/**
 * Whether data may be forwarded to and from `destination` at `nowMs`. Responses must stop too, because a paused server
 * that resumes still executes a COMMIT that is in its socket. Spec: DOOR-1, DOOR-2
 */
export function isCoveredByProof(state: RouteState, destination: Destination, nowMs: number): boolean {
  const proof = state.proof;
  return (
    proof !== null &&
    proof.epoch === destination.epoch &&
    nowMs < proof.validUntilMs &&
    sameTarget(proof.target, destination.target)
  );
}

/**
 * Whether `destination` can never be used again, because a later epoch has begun or the primary's address has changed.
 * Spec: DOOR-3
 */
export function isSuperseded(state: RouteState, destination: Destination): boolean {
  if (state.epoch > destination.epoch) return true;
  return state.proof !== null && !sameTarget(state.proof.target, destination.target);
}

/** The primary to which a new connection may be opened at `nowMs`; null if the client has to wait. */
export function findDialableProof(state: RouteState, nowMs: number): RouteProof | null {
  if (wasDownSinceReport(state)) return null;
  return state.accepting && state.proof && nowMs < state.proof.validUntilMs ? state.proof : null;
}

/** The rules of the read-write port. */
export const READ_WRITE: RouteRules<RouteState, ReadWriteRoute> = {
  initial: NO_ROUTE,
  accept: acceptRouteWithReportTime,
  foundDown: (state, destination, nowMs) => (isSuperseded(state, destination) ? state : { ...state, downMs: nowMs }),
  dialable: (state, nowMs) => {
    const proof = findDialableProof(state, nowMs);
    return proof ? [proof] : [];
  },
  dialableInHold: (state, nowMs) => READ_WRITE.dialable({ ...state, accepting: true }, nowMs),
  reachable: ({ proof }, nowMs) => (proof && nowMs < proof.validUntilMs ? [proof] : []),
  covers: isCoveredByProof,
  isSuperseded,
  // A writer's session may move only to a primary that has all of its commits. Otherwise the client would not notice
  // that a commit was lost. Spec: KEEP-4
  mayMove: (from, to) => to.epoch === from.epoch || to.inherits === from.epoch,
  wasSeenAfter: ({ heardMs = -Infinity }, ms) => heardMs > ms,
  proofEndsMs: ({ proof }) => (proof ? [proof.validUntilMs] : []),
};

function stateFromRoute(route: ReadWriteRoute, sentMs: number): RouteState {
  const { epoch, target, validMs, inherits } = route;
  const proof = target && { epoch, target, validUntilMs: sentMs + validMs, ...(inherits && { inherits }) };
  return { epoch, sentMs, proof, accepting: target !== null && !route.hold };
}

function extendProof(proof: RouteProof, validUntilMs: number): RouteProof {
  return { ...proof, validUntilMs: Math.max(proof.validUntilMs, validUntilMs) };
}

function withAccepting(state: RouteState, accepting: boolean): { state: RouteState; change: RouteChange } {
  return { state: { ...state, accepting }, change: accepting === state.accepting ? "renewed" : "changed" };
}
