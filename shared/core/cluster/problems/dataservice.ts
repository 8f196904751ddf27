/** Detects problems of the bootstrap, the coordinator, routers and durability. */
import type { MemberName } from "../../../domain/names.ts";
import { isNearlyCaughtUp, positionNumber } from "../../../domain/position.ts";
import { BOOTSTRAP_PROBLEMS, COORDINATOR_PROBLEMS } from "../../../domain/problems/dataservice.ts";
import { type Problem, buildProblem } from "../../../domain/problems/declare.ts";
import { MEMBER_PROBLEMS } from "../../../domain/problems/members.ts";
import { PRIMARY_PROBLEMS } from "../../../domain/problems/primary.ts";
import { isReporting, isSilent, activePrimary, streamsFrom } from "../members/datasources.ts";
import { isOutOfSpace } from "../members/disk-space.ts";
import { unconfirmedMembers, isDeciding, isStandby } from "../coordinators/installation.ts";
import { awaitedByStandby, describeStandby, unansweredHosts } from "../coordinators/standby.ts";
import { listRefusedAgents } from "../identity/refused-polls.ts";
import { isReplicationStalled } from "../members/replication.ts";
import { bootstrapView } from "../requests/bootstrap-commands.ts";
import { bootstrapFacts } from "../failover/bootstrap.ts";
import { hasSeveralDomains } from "../members/gtid-domains.ts";
import type { ClusterState } from "../state/state.ts";
import { isHanging } from "./server.ts";
import { areCommitsLocal } from "../durability/default.ts";
import { getAckWaitMs, isDegrading, isPaused, mayJoinSet } from "../durability/degrade.ts";
import { matchesSyncSite } from "../members/placement.ts";
import { PROCESS_NAMES } from "../../../domain/wire/limits.ts";

/**
 * Returns a problem if this coordinator is not the active one: it is a standby, is still taking over, or another has
 * taken over from it. That problem hides all others, because this coordinator's state may be outdated.
 */
export function installationProblem(state: ClusterState): Problem | null {
  if (isDeciding(state)) return null;
  const { pair, installation } = state.durable;
  if (pair && isStandby(state)) {
    const facts = { url: pair.other.url, ownUrl: pair.own.url, hosts: awaitedByStandby(state) };
    const isNeeded = Object.keys(unansweredHosts(state)).length > 0 && facts.hosts.length > 0;
    return buildProblem(COORDINATOR_PROBLEMS, isNeeded ? "standby-waits" : "coordinator-standby", facts);
  }
  if (installation.supersededBy === null)
    return buildProblem(COORDINATOR_PROBLEMS, "coordinator-taking-over", { awaited: unconfirmedMembers(state) });
  // Another coordinator is in charge. Report `standby-removed` only if this one used to be its standby. If this one was
  // the active coordinator until then, it holds no copy of the other's state, and its `pair` may be from long ago.
  return pair && installation.standing === "unconfirmed"
    ? buildProblem(COORDINATOR_PROBLEMS, "standby-removed", { url: pair.other.url, hosts: [] })
    : buildProblem(COORDINATOR_PROBLEMS, "coordinator-superseded", { awaited: [] });
}

/**
 * Returns a problem if the dataservice has several members and none of them polls, because the coordinator itself may
 * then be cut off. A refused poll counts as a poll here. This problem hides all others, which would blame the members
 * and suggest force against a primary that may be serving.
 */
export function isolationProblem(state: ClusterState): Problem | null {
  const { phase, restoration, members, watch } = state.durable;
  const awaited = Object.keys(members);
  if ((phase.kind === "founding" && !watch?.primary) || restoration !== null || awaited.length < 2) return null;
  if (awaited.some((name) => isReporting(state, name)) || listRefusedAgents(state).length > 0) return null;
  return buildProblem(COORDINATOR_PROBLEMS, "no-member-heard", { awaited });
}

export function standbyProblem(state: ClusterState): Problem | null {
  const standby = describeStandby(state);
  if (standby === null) return null;
  const facts = { url: standby.url, hosts: standby.unknownTo };
  if (standby.state === "missing") return buildProblem(COORDINATOR_PROBLEMS, "standby-missing", facts);
  return facts.hosts.length > 0 ? buildProblem(COORDINATOR_PROBLEMS, "standby-unknown", facts) : null;
}

export function bootstrapProblem(state: ClusterState): Problem | null {
  const { phase, restoration, watch } = state.durable;
  if (phase.kind !== "founding" || restoration !== null || watch) return null;
  const { waitsFor, obstacle, members } = bootstrapView(state, phase);
  const facts = bootstrapFacts(state, phase.primary, obstacle === null ? waitsFor : members);
  return buildProblem(BOOTSTRAP_PROBLEMS, obstacle ?? "not-founded", facts);
}

export function restorationProblem(state: ClusterState): Problem | null {
  const { restoration, members, pair } = state.durable;
  if (restoration === null) return null;
  const hasPair = pair !== undefined;
  if (restoration.kind === "unconfirmed")
    return buildProblem(COORDINATOR_PROBLEMS, "coordinator-restored", { awaited: [], hasPair });
  const awaited = Object.keys(members).filter((name) => !isReporting(state, name));
  return buildProblem(COORDINATOR_PROBLEMS, "coordinator-restoring", { awaited, hasPair });
}

/**
 * Reports connectors that an operator has taken offline, and silent router hosts. A silent member has a problem of its
 * own.
 */
export function connectorProblems(state: ClusterState): Problem[] {
  const { identities, members } = state.durable;
  return Object.entries(identities).flatMap(([host, { connectorOrder, startCount }]) => {
    if (connectorOrder !== "online") return buildProblem(MEMBER_PROBLEMS, "connector-offline", { host });
    if (Object.hasOwn(members, host) || startCount === 0) return [];
    return isSilent(state, host) ? buildProblem(MEMBER_PROBLEMS, "router-missing", { host }) : [];
  });
}

/** Reports the child processes that an agent says are failing. Spec: PROC-2 */
export function processProblems(state: ClusterState): Problem[] {
  return Object.entries(state.live.hosts).flatMap(([host, { poll }]) =>
    PROCESS_NAMES.flatMap((name) => {
      const failure = poll.processes?.[name];
      return failure && isReporting(state, host)
        ? buildProblem(MEMBER_PROBLEMS, `process-${failure}`, { host, name })
        : [];
    }),
  );
}

/** Reports that synchronous durability is not met: commits wait, or too few replicas acknowledge them. */
export function durabilityProblem(state: ClusterState): Problem | null {
  const { durability, syncPolicy, syncTold, plan, members } = state.durable;
  const primary = activePrimary(state);
  const set = primary === null ? undefined : syncTold[primary];
  if (durability !== "sync" || primary === null || !set || plan?.kind === "switch") return null;
  const isStreaming = (name: MemberName): boolean =>
    isReporting(state, name) &&
    ((streamsFrom(state, name, primary) && !isReplicationStalled(state, name)) ||
      streamsWithoutPosition(state, name, primary));
  const missing = Object.keys(members).filter((name) => name !== primary && !isStreaming(name));
  const spare = Object.keys(members).filter(
    (name) =>
      name !== primary && isStreaming(name) && !matchesSyncSite(state, primary, name) && !members[name]?.neverPrimary,
  );
  const left = Object.keys(members).filter((name) => name !== primary && !set.members.includes(name));
  const opposite = state.durable.settings.syncSite === "remote" ? "local" : "remote";
  const facts = {
    k: set.k,
    otherSyncSite: spare.length >= syncPolicy.k ? opposite : null,
    wanted: syncPolicy.k,
    ...(syncPolicy.isDefault && { isDefault: true }),
    members: set.members,
    streaming: set.members.filter(isStreaming),
    missing,
    hanging: isHanging(state, primary) ? primary : null,
    degradeMs: isDegrading(state) ? state.durable.settings.degradeMs : null,
    paused: left.filter((name) => isPaused(state, name)),
    behind: left.filter((name) => !mayJoinSet(state, primary, name)),
    backlogged: set.members.filter((name) => isStreaming(name) && hasBacklog(state, name, primary)),
  };
  // Report nothing if the primary's server hangs because it waits for disk space. Replicas cannot connect to it then,
  // but the remedy given here would be a restart, which would only stop its reads too.
  if (facts.hanging !== null && isOutOfSpace(state, primary)) return null;
  // A replica whose agent is silent may still acknowledge. With `degrade` the primary's report decides, because a wait
  // that it misses is a short one.
  const isMeasured = isReporting(state, primary);
  const silent = isMeasured && isDegrading(state) ? set.members.filter((name) => !isReporting(state, name)) : [];
  const isWaiting = isMeasured && set.k > 0 && getAckWaitMs(state, primary) > 0;
  if (isWaiting || facts.streaming.length + silent.length < set.k)
    return buildProblem(PRIMARY_PROBLEMS, "commits-wait", facts);
  // Protection is back only when the replicas have the commits that were acknowledged under the lowered set. Spec: SYNC-1
  const stored = isDegrading(state) ? state.durable.syncSets : [];
  const k = Math.min(set.k, ...stored.map((each) => each.k));
  const behind = k < set.k ? set.members : facts.behind;
  return k < syncPolicy.k && !areCommitsLocal(state)
    ? buildProblem(PRIMARY_PROBLEMS, "sync-degraded", { ...facts, k, behind })
    : null;
}

function hasBacklog({ live }: ClusterState, name: MemberName, primary: MemberName): boolean {
  const [end, reached] = [primary, name].map((each) => live.hosts[each]?.poll.server?.position);
  return !!end && !!reached && !isNearlyCaughtUp(end, positionNumber(reached));
}

/** A replica with several GTID domains has no position, but still acknowledges commits. */
function streamsWithoutPosition(state: ClusterState, name: MemberName, primary: MemberName): boolean {
  const receiver = state.live.hosts[name]?.poll.server?.receiver;
  return receiver?.state === "streaming" && receiver.upstream === primary && hasSeveralDomains(state, name);
}
