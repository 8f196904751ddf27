/** The problem of a coordinator that does not decide. It hides all others: what it knows may be outdated. */
import { awaitedMembers, isDeciding } from "../identity/installation.ts";
import type { ClusterState } from "../state.ts";
import { listed, type ProblemView } from "./view.ts";

export function installationProblem(state: ClusterState): ProblemView | null {
  if (isDeciding(state)) return null;
  if (state.durable.installation.supersededBy !== null) {
    return {
      member: null,
      code: "coordinator-superseded",
      detail: "Another coordinator has taken over. This one decides nothing, and what it shows is outdated.",
      remedy:
        "Give every agent the address of the other, and stop this one. To keep this one instead, type `takeover`.",
    };
  }
  return {
    member: null,
    code: "coordinator-taking-over",
    detail: `The coordinator was moved or told to take over. Nothing fails over until it has heard ${listed(awaitedMembers(state))}.`,
    remedy:
      "Give their agents its address, and restart them. If they are lost and no other coordinator runs, type `takeover --force`.",
  };
}
