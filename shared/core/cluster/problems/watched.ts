/** The problems of a watched dataservice, and the `watch` field of its status. Spec: TRIAL-2 */
import { hasTrait } from "../../../domain/problems/meanings.ts";
import type { MemberName } from "../../../domain/names.ts";
import type { Problem } from "../../../domain/problems/declare.ts";
import { WATCH_ONLY_REMEDY } from "../../../domain/problems/watch.ts";
import { isReporting } from "../members/datasources.ts";
import type { ClusterState } from "../state/state.ts";
import { asIfManaged, isWatched, writableMembers } from "../members/watched.ts";
import { adoptionBlockers, observedProblems, unseenManagers } from "../watch/blockers.ts";
import { unreachableProblem } from "./access.ts";
import { serverProblems } from "./server.ts";
import { behindProblem } from "./streams.ts";
import type { OtherManager } from "../../../domain/messages.ts";

export function watchedProblems(state: ClusterState): Problem[] {
  const asManaged = asIfManaged(state);
  const reported = Object.values(asManaged.durable.members).flatMap((record) =>
    [
      serverProblems(asManaged, record.name).filter((problem) => !hasTrait(problem, "unwatched")),
      unreachableProblem(asManaged, record.name),
      record.state === "online" ? behindProblem(asManaged, record) : null,
    ].flat(),
  );
  return [...observedProblems(state), ...reported.filter((problem) => problem !== null).map(withWatchedRemedy)];
}

/** Replaces a remedy whose commands a watched dataservice would refuse. */
export function withWatchedRemedy(problem: Problem): Problem {
  const isRefused = problem.commands.some(
    (line) => !/^(?:set (?!durability|force)|member |site |ls|why|events|validate|config diff)/.test(line),
  );
  return isRefused ? { ...problem, remedy: WATCH_ONLY_REMEDY, commands: [] } : problem;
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
    const manager = isReporting(state, member) ? state.live.hosts[member]?.poll.watch?.manager : undefined;
    return { member, state: manager?.state ?? "unknown", name: manager?.name ?? "" };
  });
  const lacks = [...adoptionBlockers(state), ...unseenManagers(state)];
  return { watch: { writable: writableMembers(state), managers, losses: state.durable.watch?.losses ?? 0, lacks } };
}
