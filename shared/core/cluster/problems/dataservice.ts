/** Problems of the dataservice as a whole, except those of its succession. */
import type { MemberName } from "../../../domain/names.ts";
import { isHeard, livingPrimary, streamsFrom } from "../datasources.ts";
import { standsStill } from "../replication.ts";
import { bootstrapOf } from "../requests/bootstrap-commands.ts";
import type { ClusterState } from "../state.ts";
import { listed, type ProblemView } from "./view.ts";

/** What keeps the dataservice from being founded; null once it is. */
export function bootstrapProblem(state: ClusterState): ProblemView | null {
  const { phase, dataservice } = state.durable;
  if (phase.kind !== "founding" || state.durable.restoration !== null) return null;
  const { waitsFor, obstacle, detail } = bootstrapOf(state, phase);
  const remedy = waitsFor.length === 0 ? "" : `Start the agent of ${listed(waitsFor)}; its log says what keeps it.`;
  return {
    member: null,
    code: obstacle ?? "not-founded",
    detail: `${dataservice} is not founded yet: ${detail}.`,
    remedy,
  };
}

/** A restored coordinator decides nothing until its members, or an operator, have told it what it has missed. */
export function restorationProblem(state: ClusterState): ProblemView | null {
  const { restoration, members } = state.durable;
  if (restoration === null) return null;
  if (restoration.kind === "unconfirmed") {
    return {
      member: null,
      code: "coordinator-restored",
      detail: "The coordinator's storage was restored: the last requests of operators may be lost.",
      remedy: "Check every member's state, then type `set policy automatic`.",
    };
  }
  const silent = Object.keys(members).filter((name) => !isHeard(state, name));
  const detail = "The coordinator's storage was restored: it decides nothing before every member has reported";
  return {
    member: null,
    code: "coordinator-restoring",
    detail: silent.length === 0 ? `${detail}.` : `${detail}. It waits for ${listed(silent)}.`,
    remedy:
      silent.length === 0
        ? ""
        : `Start their agents. If their servers are dead for certain, type \`restored --force\`.`,
  };
}

/** Connectors that let no new client in, because an operator said so. */
export function connectorProblems({ durable }: ClusterState): ProblemView[] {
  const kept = Object.entries(durable.identities).filter(([, { connectorOrder }]) => connectorOrder !== "online");
  return kept.map(([host]) => ({
    member: null,
    code: "connector-offline",
    detail: `An operator has taken the connector of ${host} offline: it lets no new client in.`,
    remedy: `Type \`router ${host} online\`.`,
  }));
}

/** Commits wait for replicas, not for a disk. */
export const COMMITS_WAIT = "commits-wait";

/** Synchronous durability that is not met: commits wait, or too few replicas acknowledge them. */
export function durabilityProblem(state: ClusterState): ProblemView | null {
  const { durability, syncPolicy, syncTold, plan, members } = state.durable;
  const primary = livingPrimary(state);
  const set = primary === null ? undefined : syncTold[primary];
  if (durability !== "sync" || primary === null || !set || plan?.kind === "switch") return null;
  const isSeen = (name: MemberName): boolean =>
    isHeard(state, name) && streamsFrom(state, name, primary) && !standsStill(state, name);
  const missing = Object.keys(members).filter((name) => name !== primary && !isSeen(name));
  const back = `Bring ${listed(missing)} back`;
  const streaming = set.members.filter(isSeen);
  if (streaming.length < set.k) {
    const seen = streaming.length === 0 ? "none of them is" : `only ${listed(streaming)} is`;
    return {
      member: null,
      code: COMMITS_WAIT,
      detail: `Each commit waits for ${set.k} of ${listed(set.members)}, and ${seen} seen to replicate.`,
      remedy: `${back}. To let writers go on unprotected, type \`set durability async\`.`,
    };
  }
  if (set.k >= syncPolicy.k) return null;
  const detail =
    set.k === 0
      ? "No replica acknowledges commits: a failover may lose the newest."
      : `Only ${set.k} instead of ${syncPolicy.k} replicas acknowledge each commit.`;
  return { member: null, code: "sync-degraded", detail, remedy: missing.length === 0 ? "" : `${back}.` };
}
