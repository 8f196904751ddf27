/** A member that nobody reaches would be a primary without clients. Another is elected in its place, if that is safe. */
import { coversPosition } from "../../../domain/position.ts";
import { isProtected, missingQuorums } from "../durability/sync-sets.ts";
import type { ClusterState, PhaseOf } from "../state.ts";
import { type Candidate, choose, reachedAmong, winnerInSite } from "./candidates.ts";
import { isBeyondLimit, logLost } from "./loss.ts";

/** The best of the candidates that are reached; null if none of them may win. */
export function bestReached(
  state: ClusterState,
  phase: PhaseOf<"collecting">,
  candidates: readonly Candidate[],
): Candidate | null {
  const reached = reachedAmong(candidates);
  const choice = choose(reached);
  return choice.kind === "chosen" ? winnerInSite(state, phase, choice.winner, reached) : null;
}

/**
 * `best`, unless nobody reaches it and the election could do without it, as if its host were down. Nobody can fetch what only it
 * holds, so that is lost. It is never a commit that a replica had to acknowledge.
 * Spec: REACH-2
 */
export function orStandIn(
  state: ClusterState,
  phase: PhaseOf<"collecting">,
  { best, candidates }: { best: Candidate; candidates: Candidate[] },
): Candidate {
  const standIn = best.isUnreached === true && phase.target === null ? bestReached(state, phase, candidates) : null;
  if (standIn === null) return best;
  const covered = candidates.filter(({ position }) => coversPosition(standIn.position, position));
  if (
    missingQuorums(
      state,
      covered.map(({ member }) => member),
    ).length > 0
  )
    return best;
  const lost = logLost(state, standIn, { candidates, deposed: phase.deposed });
  return isProtected(state) || !isBeyondLimit(state, standIn.position, lost) ? standIn : best;
}
