/**
 * The rules of the readers' port when it may also lead to the primary. Readers go to the replicas of the newest list,
 * and if none of them can serve a reader, to the primary under the writers' proof.
 *
 * A session keeps the kind of proof that it began with. On the primary it is held, paused and cut like a writer's, even
 * if its server is on a list of replicas later. On a replica it is cut when the replica is promoted. Without
 * `read_only_fallback` these rules receive no writers' route, so they know no primary.
 */
import type { Route } from "#shared/domain/messages.ts";
import { READ_ONLY, type ReadOnlyState } from "./read-only-proof.ts";
import { READ_WRITE, type RouteState } from "./route-proof.ts";
import type { Course, RouteRules } from "./route-rules.ts";

export interface FallbackState {
  replicas: ReadOnlyState;
  primary: RouteState;
}

/** Spec: READ-3 */
export const READ_ONLY_OR_PRIMARY: RouteRules<FallbackState, Route> = {
  unheard: { replicas: READ_ONLY.unheard, primary: READ_WRITE.unheard },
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
  covers: ({ replicas, primary }, course, nowMs) =>
    course.isFallback ? READ_WRITE.covers(primary, course, nowMs) : READ_ONLY.covers(replicas, course, nowMs),
  isSuperseded: ({ replicas, primary }, course) =>
    course.isFallback ? READ_WRITE.isSuperseded(primary, course) : READ_ONLY.isSuperseded(replicas, course),
  proofEndsMs: ({ replicas, primary }) => [...READ_ONLY.proofEndsMs(replicas), ...READ_WRITE.proofEndsMs(primary)],
};

function asFallback({ epoch, target }: Course): Course {
  return { epoch, target, isFallback: true };
}
