/** Finds out which database engine a member runs, and what that engine can do. */
import type { MemberName } from "../../../domain/names.ts";
import type { EngineName } from "../../../domain/position.ts";
import type { ClusterState } from "../state/state.ts";
import { type EngineFacts, ENGINES } from "../../../domain/engines.ts";

export function getEngineFacts(state: Pick<ClusterState, "live">, member: MemberName): EngineFacts {
  return ENGINES[getMemberEngine(state, member)];
}

/**
 * Returns the engine of the member's server. If the member has not reported one, it is assumed to run the same engine
 * as the others, or PostgreSQL if none has reported.
 */
export function getMemberEngine({ live }: Pick<ClusterState, "live">, member: MemberName): EngineName {
  const polls = [live.hosts[member], ...Object.values(live.hosts)].map((host) => host?.poll);
  return polls.find((poll) => poll?.server)?.server?.engine ?? "postgres";
}
