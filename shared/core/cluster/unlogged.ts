/**
 * Transactions that a MySQL primary has and never logged, as after the load of a dump. Its position counts them, and no stream brings
 * them to a replica. Their number says nothing about their size: one can stand for a whole database.
 * Spec: CHOOSE-6
 */
import type { MemberName } from "../../domain/names.ts";
import { comparePositions, type Position } from "../../domain/position.ts";
import type { ClusterState } from "./state.ts";

/** How many of them a member lacks, as its agent has reported last. */
export function unloggedOf({ live }: Pick<ClusterState, "live">, name: MemberName): number {
  return live.hosts[name]?.poll.server?.health.unlogged ?? 0;
}

export function membersLackingUnlogged(state: ClusterState): MemberName[] {
  return Object.keys(state.durable.members).filter((name) => unloggedOf(state, name) > 0);
}

/** Whether a log that ends here may be that of such a member. */
export function isLackingUnlogged(state: ClusterState, position: Position): boolean {
  return membersLackingUnlogged(state).some((name) => {
    const own = state.live.hosts[name]?.poll.server?.position;
    return !!own && comparePositions(own, position) === "equal";
  });
}
