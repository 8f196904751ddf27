/** What an operator has accepted for a failover to a site. */
import type { ClusterState, PhaseOf } from "../state.ts";
import type { Candidate } from "./candidates.ts";
import { possibleLoss } from "./loss.ts";

/** Whether a failover to a site may lose more than its operator has accepted. Spec: SITE-3, COMMAND-3 */
export function exceedsConsent(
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
