/**
 * An operator who fails over to another site is shown the possible loss, and accepts it. The election must not lose
 * more.
 */
import type { ClusterState, PhaseOf } from "../state/state.ts";
import type { Candidate } from "./candidates.ts";
import { possibleLoss } from "./loss.ts";

/**
 * Whether the loss is larger than the operator has accepted, or the member for which the accepted loss was computed is
 * no longer a candidate. Spec: SITE-3, COMMAND-3
 */
export function exceedsAcceptedLoss(
  state: ClusterState,
  phase: PhaseOf<"collecting">,
  election: { best: Candidate; candidates: Candidate[] },
): boolean {
  const loss = phase.toSite ? possibleLoss(state, phase, election) : null;
  if (!phase.toSite || loss === null) return false;
  const { acceptedLoss, acceptedWith } = phase.toSite;
  const isGone = acceptedWith !== undefined && !election.candidates.some(({ member }) => member === acceptedWith);
  return isGone || loss > (acceptedLoss ?? -1);
}
