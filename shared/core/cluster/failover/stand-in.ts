/**
 * A candidate that no other member can connect to would be a primary without clients. If it is safe, another is elected
 * instead.
 */
import { coversPosition } from "../../../domain/position.ts";
import { missingQuorums } from "../durability/sync-sets.ts";
import type { ClusterState, PhaseOf } from "../state/state.ts";
import { type Candidate, chooseMostAdvanced, filterReachable, winnerInSite } from "./candidates.ts";
import { whyLossNeedsOperator } from "./loss.ts";

/** Returns the best of the reachable candidates, or null if none of them may win. */
export function findBestReachable(
  state: ClusterState,
  phase: PhaseOf<"collecting">,
  candidates: readonly Candidate[],
): Candidate | null {
  const reachable = filterReachable(candidates);
  const choice = chooseMostAdvanced(reachable);
  return choice.kind === "chosen" ? winnerInSite(state, phase, choice.winner, reachable) : null;
}

/**
 * Returns `best`, or a reachable candidate instead if `best` is unreachable. The replacement is made only if the
 * election could also succeed with the host of `best` down. Log that only `best` has is then lost, because nobody can
 * fetch it. That never includes a synchronously acknowledged commit. A member that is passed over with more log needs a
 * rebuild. If `best` is elected, clients can write once its address is corrected. Spec: REACH-2
 */
export function replaceIfUnreachable(
  state: ClusterState,
  phase: PhaseOf<"collecting">,
  { best, candidates }: { best: Candidate; candidates: Candidate[] },
): Candidate {
  const standIn =
    best.isUnreached === true && phase.target === null ? findBestReachable(state, phase, candidates) : null;
  if (standIn === null) return best;
  const covered = candidates.filter(({ position }) => coversPosition(standIn.position, position));
  if (
    missingQuorums(
      state,
      covered.map(({ member }) => member),
    ).length > 0
  )
    return best;
  return whyLossNeedsOperator(state, standIn, { candidates, deposed: phase.deposed }) === null ? standIn : best;
}
