/**
 * Which replicas the connector's read-only port may use, and until when.
 *
 * Only the newest list of replicas counts, for its own validity period, and sessions on a member that it omits are cut
 * at once. A member that is only on an older list may have been promoted since, or may lag too far behind. This differs
 * from read-write routes, where an older route to the same primary stays valid until it expires.
 */
import type { Route, Upstream } from "../../domain/messages.ts";
import type { Epoch } from "../../domain/reign.ts";
import { READ_WRITE, type RouteState } from "./route-proof.ts";
import { type Destination, type RouteRules, type ReadOnlyRoute, type RouteChange, sameTarget } from "./route-rules.ts";

export interface ReadOnlyState {
  /** The highest epoch of any list received. */
  epoch: Epoch;
  /** When the request for this list was sent, in ms on the connector's clock. */
  sentMs: number;
  targets: Upstream[];
  /** When the list expires, in ms on the connector's clock. It is already invalid at this instant. */
  validUntilMs: number;
}

/**
 * Applies a list that answers a request sent at `sentMs`. It ignores a lower epoch (a late reply), an older list of the
 * same epoch, and times that are not finite. Spec: READ-1
 */
function acceptReadOnlyRoute(
  state: ReadOnlyState,
  route: ReadOnlyRoute,
  sentMs: number,
): { state: ReadOnlyState; change: RouteChange } {
  const ignored = { state, change: "ignored" } as const;
  if (!Number.isFinite(sentMs) || !Number.isFinite(route.validMs)) return ignored;
  if (route.epoch < state.epoch || (route.epoch === state.epoch && sentMs < state.sentMs)) return ignored;
  const { epoch, targets, validMs } = route;
  const isSame = targets.length === state.targets.length && targets.every((target) => isListed(state, target));
  return { state: { epoch, sentMs, targets, validUntilMs: sentMs + validMs }, change: isSame ? "renewed" : "changed" };
}

function isListed({ targets }: ReadOnlyState, target: Upstream): boolean {
  return targets.some((listedTarget) => sameTarget(listedTarget, target));
}

function listDestinations({ epoch, targets, validUntilMs }: ReadOnlyState, nowMs: number): Destination[] {
  return nowMs < validUntilMs ? targets.map((target) => ({ epoch, target })) : [];
}

/**
 * The rules of the read-only port. A session is bound to its replica, not to the epoch in which it began, so it
 * continues when another member is promoted.
 */
export const READ_ONLY: RouteRules<ReadOnlyState, ReadOnlyRoute> = {
  initial: { epoch: 0, sentMs: Number.NEGATIVE_INFINITY, targets: [], validUntilMs: Number.NEGATIVE_INFINITY },
  accept: acceptReadOnlyRoute,
  dialable: listDestinations,
  reachable: listDestinations,
  covers: (state, { target }, nowMs) => nowMs < state.validUntilMs && isListed(state, target),
  isSuperseded: (state, { target }) => !isListed(state, target),
  proofEndsMs: ({ targets, validUntilMs }) => (targets.length > 0 ? [validUntilMs] : []),
};

export interface FallbackState {
  replicas: ReadOnlyState;
  primary: RouteState;
}

/**
 * The rules of the read-only port when it may fall back to the primary. Readers go to the replicas of the newest list.
 * If none of those can serve a reader, it goes to the primary, while the read-write route is valid.
 *
 * A session stays under the kind of route with which it began. On the primary it is held, paused and cut like a
 * writer's session, even if that server later appears on a list of replicas. On a replica it is cut when the replica is
 * promoted. Without `read_only_fallback` these rules receive no read-write route, so they know no primary. Spec: READ-3
 */
export const READ_ONLY_OR_PRIMARY: RouteRules<FallbackState, Route> = {
  initial: { replicas: READ_ONLY.initial, primary: READ_WRITE.initial },
  accept: (before, route, sentMs) => {
    if (route.service === "read-only") {
      const { state, change } = READ_ONLY.accept(before.replicas, route, sentMs);
      return { state: { ...before, replicas: state }, change };
    }
    const { state, change } = READ_WRITE.accept(before.primary, route, sentMs);
    return { state: { ...before, primary: state }, change };
  },
  dialable: ({ replicas, primary }, nowMs) => [
    ...READ_ONLY.dialable(replicas, nowMs),
    ...READ_WRITE.dialable(primary, nowMs).map(asFallback),
  ],
  reachable: ({ replicas, primary }, nowMs) => [
    ...READ_ONLY.reachable(replicas, nowMs),
    ...READ_WRITE.reachable(primary, nowMs).map(asFallback),
  ],
  covers: ({ replicas, primary }, destination, nowMs) =>
    destination.isFallback
      ? READ_WRITE.covers(primary, destination, nowMs)
      : READ_ONLY.covers(replicas, destination, nowMs),
  isSuperseded: ({ replicas, primary }, destination) =>
    destination.isFallback
      ? READ_WRITE.isSuperseded(primary, destination)
      : READ_ONLY.isSuperseded(replicas, destination),
  proofEndsMs: ({ replicas, primary }) => [...READ_ONLY.proofEndsMs(replicas), ...READ_WRITE.proofEndsMs(primary)],
};

function asFallback({ epoch, target }: Destination): Destination {
  return { epoch, target, isFallback: true };
}
