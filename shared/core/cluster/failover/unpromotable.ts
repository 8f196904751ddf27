/** What an election does if its winner cannot be promoted. That member's log counts all the same. Spec: DEFECT-6 */
import type { MemberName } from "../../../domain/names.ts";
import { isProtected, missingQuorums } from "../durability/sync-sets.ts";
import type { PrimaryRequest } from "../members/sites.ts";
import type { ClusterState, PhaseOf } from "../state/state.ts";
import { buildCandidates, type Candidate, presentCandidates, winnerInSite } from "./candidates.ts";
import { findPromotionObstacle, type PromotionObstacle } from "./promotion-obstacle.ts";
import { chooseCandidate } from "./winner.ts";

export type BlockedWinner = PromotionObstacle & { member: MemberName };

/**
 * Returns the candidates among which to elect, and their winner if it cannot be promoted. Such a member is left out
 * only if synchronous replication proves that the others have every acknowledged commit.
 */
export function screenCandidates(
  state: ClusterState,
  request: PrimaryRequest,
  candidates: Candidate[],
): { names: MemberName[]; blocked: BlockedWinner | null } {
  const names = candidates.map(({ member }) => member);
  const winner = findWinner(state, request, candidates);
  const obstacle = winner && findPromotionObstacle(state, winner.member);
  if (!obstacle) return { names, blocked: null };
  const able = candidates.filter(({ isUnpromotable }) => !isUnpromotable);
  const ableNames = able.map(({ member }) => member);
  const isDispensable = isProtected(state) && missingQuorums(state, ableNames).length === 0;
  const other = isDispensable ? findWinner(state, request, able) : null;
  if (other && !other.missing) return { names: ableNames, blocked: null };
  return { names, blocked: { ...obstacle, member: winner.member } };
}

/** Returns the member that would win another election now, if it cannot be promoted. */
export function findBlockedWinner(state: ClusterState, phase: PhaseOf<"vacant">): BlockedWinner | null {
  return screenCandidates(state, {}, buildCandidates(state, presentCandidates(state, phase), null)).blocked;
}

/** Whether an operator has asked for this election, who may have removed the cause. That is worth one attempt. */
export function isAttemptRequested({ byOperator, target, cause }: PhaseOf<"collecting">): boolean {
  return target !== null || (byOperator && cause !== "promotion-failed" && cause !== "promotion-timed-out");
}

function findWinner(state: ClusterState, request: PrimaryRequest, candidates: Candidate[]): Candidate | null {
  const choice = chooseCandidate(state, candidates);
  return choice.kind === "chosen" ? winnerInSite(state, request, choice.winner, candidates) : null;
}
