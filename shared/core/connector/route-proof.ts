/**
 * Which primary the listener for writers may use, and until when.
 *
 * A proof says that an epoch stands until an instant of this host's clock. Proofs of one reign may arrive in any order
 * and by different ways. Each of them is true by itself, so the one that runs longest counts. For the question where
 * new connections may go, the newest route counts.
 */
import type { Epoch } from "../../domain/reign.ts";
import { type Destination, type ReadWriteRoute, type RouteChange, type RouteRules, sameTarget } from "./route-rules.ts";

export interface RouteProof extends Destination {
  /** The first instant, in ms of the connector's clock, at which the proof no longer holds. */
  validUntilMs: number;
}

export interface RouteState {
  /** The highest epoch that a route has named. */
  epoch: Epoch;
  /** When the request was sent whose answer set `accepting` and the target; ms of the connector's clock. */
  sentMs: number;
  /** The proof of `epoch`; null while its primary is unknown. */
  proof: RouteProof | null;
  /** Whether new connections may go to the proof's target; false when the newest route named no target or held them. */
  accepting: boolean;
  /** The latest instant at which the target's agent is known to have reported it open; absent if routes do not say. */
  heardMs?: number;
  /** When a client last found no server running at the target. */
  downMs?: number;
}

export const NO_ROUTE: RouteState = { epoch: 0, sentMs: Number.NEGATIVE_INFINITY, proof: null, accepting: false };

/**
 * Takes a route that answers a request sent at `sentMs`. Ignores a lower epoch (a late reply) and times that are not
 * numbers.
 * Spec: SWITCH-2, DOOR-1
 */
export function acceptRoute(
  state: RouteState,
  route: ReadWriteRoute,
  sentMs: number,
): { state: RouteState; change: RouteChange } {
  const ignored = { state, change: "ignored" } as const;
  if (route.epoch < state.epoch) return ignored;
  if (!Number.isFinite(sentMs) || !Number.isFinite(route.validMs)) return ignored;
  if (route.epoch > state.epoch) return { state: newDestination(route, sentMs), change: "changed" };
  const isNewest = sentMs >= state.sentMs;
  if (state.proof && route.target && sameTarget(state.proof.target, route.target)) {
    const proof = prolonged(state.proof, sentMs + route.validMs);
    return isNewest
      ? decided({ ...state, proof, sentMs }, !route.hold)
      : { state: { ...state, proof }, change: "renewed" };
  }
  if (!isNewest) return ignored;
  if (route.target) return { state: newDestination(route, sentMs), change: "changed" };
  return decided({ ...state, sentMs }, false);
}

/** `acceptRoute`, and how recent the route's knowledge of its target is. Spec: DOOR-7 */
function acceptDated(before: RouteState, route: ReadWriteRoute, sentMs: number): ReturnType<typeof acceptRoute> {
  const { state, change } = acceptRoute(before, route, sentMs);
  if (change === "ignored" || route.heardMsAgo === undefined) return { state, change };
  const dated = { ...state, heardMs: Math.max(state.heardMs ?? -Infinity, sentMs - route.heardMsAgo) };
  return { state: dated, change: isInDoubt(state) && !isInDoubt(dated) ? "changed" : change };
}

/**
 * Whether the target was found down after its agent's last report. Every server starts read-only, so one that answers
 * there next is no primary, although the proof still runs.
 * Spec: DOOR-7
 */
function isInDoubt({ heardMs = Infinity, downMs = -Infinity }: RouteState): boolean {
  return heardMs <= downMs;
}

/** Whether bytes may pass on `destination` at `nowMs`. Spec: DOOR-1 */
export function covers(state: RouteState, destination: Destination, nowMs: number): boolean {
  const proof = state.proof;
  return (
    proof !== null &&
    proof.epoch === destination.epoch &&
    nowMs < proof.validUntilMs &&
    sameTarget(proof.target, destination.target)
  );
}

/**
 * Whether `destination` is over for good: a later epoch has begun, or the primary of the same epoch has another address.
 * Spec: DOOR-3
 */
export function isSuperseded(state: RouteState, destination: Destination): boolean {
  if (state.epoch > destination.epoch) return true;
  return state.proof !== null && !sameTarget(state.proof.target, destination.target);
}

/** The proof under which a new connection may be dialled at `nowMs`; null when it has to wait. */
export function dialable(state: RouteState, nowMs: number): RouteProof | null {
  if (isInDoubt(state)) return null;
  return state.accepting && state.proof && nowMs < state.proof.validUntilMs ? state.proof : null;
}

/** The rules of the listener for writers. */
export const READ_WRITE: RouteRules<RouteState, ReadWriteRoute> = {
  unheard: NO_ROUTE,
  accept: acceptDated,
  foundDown: (state, destination, nowMs) => (isSuperseded(state, destination) ? state : { ...state, downMs: nowMs }),
  dialable: (state, nowMs) => {
    const proof = dialable(state, nowMs);
    return proof ? [proof] : [];
  },
  reachable: ({ proof }, nowMs) => (proof && nowMs < proof.validUntilMs ? [proof] : []),
  covers,
  isSuperseded,
  // Spec: KEEP-4
  mayMove: (from, to) => to.epoch === from.epoch || to.inherits === from.epoch,
  proofEndsMs: ({ proof }) => (proof ? [proof.validUntilMs] : []),
};

function newDestination(route: ReadWriteRoute, sentMs: number): RouteState {
  const { epoch, target, validMs, inherits } = route;
  const proof = target && { epoch, target, validUntilMs: sentMs + validMs, ...(inherits && { inherits }) };
  return { epoch, sentMs, proof, accepting: target !== null && !route.hold };
}

function prolonged(proof: RouteProof, validUntilMs: number): RouteProof {
  return { ...proof, validUntilMs: Math.max(proof.validUntilMs, validUntilMs) };
}

function decided(state: RouteState, accepting: boolean): { state: RouteState; change: RouteChange } {
  return { state: { ...state, accepting }, change: accepting === state.accepting ? "renewed" : "changed" };
}
