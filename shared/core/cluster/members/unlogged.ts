/**
 * Tracks transactions that a MySQL primary has but never wrote to its binary log, as after loading a dump. Its GTID set
 * includes them, but replication cannot bring them to a replica. Their number says nothing about their size: one can
 * stand for a whole database. Spec: CHOOSE-6
 */
import type { MemberName } from "../../../domain/names.ts";
import { comparePositions, type Position } from "../../../domain/position.ts";
import type { ClusterState } from "../state/state.ts";

/** How many such transactions a member lacks, according to its agent's last report. */
export function countUnlogged({ live }: Pick<ClusterState, "live">, name: MemberName): number {
  return live.hosts[name]?.poll.server?.health.unlogged ?? 0;
}

export function membersLackingUnlogged(state: ClusterState): MemberName[] {
  return Object.keys(state.durable.members).filter((name) => countUnlogged(state, name) > 0);
}

/** Whether `position` is that of a member that lacks such transactions. */
export function isLackingUnlogged(state: ClusterState, position: Position): boolean {
  return membersLackingUnlogged(state).some((name) => {
    const own = state.live.hosts[name]?.poll.server?.position;
    return !!own && comparePositions(own, position) === "equal";
  });
}
