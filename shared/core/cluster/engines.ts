/** Which engine a member has. Everything else that it knows of a server's log is its position. */
import type { MemberName } from "../../domain/names.ts";
import type { EngineName } from "../../domain/position.ts";
import type { ClusterState } from "./state.ts";
import { type EngineFacts, ENGINES } from "../../domain/engines.ts";

export function factsOfEngine(state: Pick<ClusterState, "live">, member: MemberName): EngineFacts {
  return ENGINES[engineOf(state, member)];
}

/** A member that has not reported its server has the same as the others. */
export function engineOf({ live }: Pick<ClusterState, "live">, member: MemberName): EngineName {
  const polls = [live.hosts[member], ...Object.values(live.hosts)].map((host) => host?.poll);
  return polls.find((poll) => poll?.server)?.server?.engine ?? "postgres";
}
