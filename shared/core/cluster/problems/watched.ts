/** The problems of a watched dataservice, and the `watch` field of its status. Spec: TRIAL-2 */
import type { MemberName } from "../../../domain/names.ts";
import type { Problem } from "../../../domain/problems/declare.ts";
import { NOT_OURS_TO_REPAIR } from "../../../domain/problems/watch.ts";
import type { OtherManager } from "../../../domain/watch.ts";
import { isHeard } from "../datasources.ts";
import type { ClusterState } from "../state.ts";
import { asIfManaged, isWatched, writableMembers } from "../watch/observed.ts";
import { adoptionObstacles, observedProblems, unseenManagers } from "../watch/obstacles.ts";
import { unreachableProblem } from "./access.ts";
import { serverProblems } from "./server.ts";
import { behindProblem } from "./streams.ts";

/**
 * These codes are not reported here. The other manager sets its own synchronous standbys, and `observedProblems` covers
 * the rest.
 */
const LEFT_OUT: ReadonlySet<string> = new Set([
  "own-standby-names",
  "own-semi-sync",
  "server-id-reset",
  "not-streaming",
  "server-stopping",
]);

export function watchedProblems(state: ClusterState): Problem[] {
  const seen = asIfManaged(state);
  const reported = Object.values(seen.durable.members).flatMap((record) =>
    [
      serverProblems(seen, record.name).filter(({ code }) => !LEFT_OUT.has(code)),
      unreachableProblem(seen, record.name),
      record.state === "online" ? behindProblem(seen, record) : null,
    ].flat(),
  );
  return [...observedProblems(state), ...reported.filter((problem) => problem !== null).map(forOwner)];
}

/** Replaces a remedy whose commands a watched dataservice would refuse. */
export function forOwner(problem: Problem): Problem {
  const isRefused = problem.commands.some(
    (line) => !/^(?:set (?!durability|force)|member |site |ls|why|events|validate|config diff)/.test(line),
  );
  return isRefused ? { ...problem, remedy: NOT_OURS_TO_REPAIR, commands: [] } : problem;
}

export interface WatchView {
  writable: MemberName[];
  managers: ({ member: MemberName } & Pick<OtherManager, "state" | "name">)[];
  losses: number;
  /** Why `adopt` would be refused now. Force overrides only `manager-unseen`. */
  lacks: Problem[];
}

/** Builds the `watch` field of the status. */
export function watchView(state: ClusterState): { watch?: WatchView } {
  if (!isWatched(state)) return {};
  const managers = Object.keys(state.durable.members).map((member) => {
    const manager = isHeard(state, member) ? state.live.hosts[member]?.poll.watch?.manager : undefined;
    return { member, state: manager?.state ?? "unknown", name: manager?.name ?? "" };
  });
  const lacks = [...adoptionObstacles(state), ...unseenManagers(state)];
  return { watch: { writable: writableMembers(state), managers, losses: state.durable.watch?.losses ?? 0, lacks } };
}
