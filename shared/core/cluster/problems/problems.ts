/**
 * Lists what is wrong in a dataservice, for its operator: each problem with its cause and its remedy. problems/problem-list.ts
 * adds what would only hurt a failover. Decisions do not read these lists, but the same meanings (defects/defects.ts).
 */
import { hasTrait, meaningOf } from "../../../domain/problems/meanings.ts";
import type { MemberName } from "../../../domain/names.ts";
import { activePrimary, isReporting, isStoppedByHost } from "../members/datasources.ts";
import {
  connectorProblems,
  durabilityProblem,
  bootstrapProblem,
  restorationProblem,
  installationProblem,
  isolationProblem,
  standbyProblem,
  processProblems,
} from "./dataservice.ts";
import {
  otherVersionProblem,
  stateProblem,
  type FailedRecovery,
  lostWritesProblem,
  recoveryProblem,
  refusedProblems,
  unmarkedProblem,
} from "./member.ts";
import { revokedProblems, unreachableProblem } from "./access.ts";
import { lacksMemoryRows, serverProblems } from "./server.ts";
import { backupWarnings } from "./backups.ts";
import { behindProblem, mergeStreamProblems, refusedStreamProblems } from "./streams.ts";
import { successionProblem } from "./succession.ts";
import type { ClusterState, MemberRecord } from "../state/state.ts";
import { type Problem, buildProblem } from "../../../domain/problems/declare.ts";
import { isRoleUnusable, MEMBER_PROBLEMS } from "../../../domain/problems/members.ts";
import { syncSiteProblem } from "./sites.ts";
import { configProblems } from "../config/view.ts";
import { watchedProblems } from "./watched.ts";
import { isWatched } from "../members/watched.ts";
import { hostBlockers } from "../watch/blockers.ts";
import { isHeldByUpgrade } from "../state/upgrade-holds.ts";
import { lastPrimary } from "../members/sites.ts";

/**
 * Returns all current problems, the most urgent first: those that keep clients from writing, then those of each member.
 * A coordinator that hears none of several members blames none of them, because it may itself be cut off. Spec: STATE-6
 */
export function listProblems(state: ClusterState, failures: readonly FailedRecovery[] = []): Problem[] {
  const refused = [...revokedProblems(state), ...refusedProblems(state)];
  const coordinatorProblem = installationProblem(state) ?? isolationProblem(state);
  // After another coordinator has taken over, this one refuses every agent. That is not the agents' fault, so these
  // refusals are not listed.
  const isSuperseded = state.durable.installation.supersededBy !== null;
  const losses = Object.values(state.durable.members).flatMap((record) => lostWritesProblem(state, record) ?? []);
  if (coordinatorProblem && isSuperseded)
    return [coordinatorProblem, ...refused.filter(({ code }) => code !== "coordinator-superseded")];
  if (coordinatorProblem) return [coordinatorProblem, ...refused, ...losses];
  if (isWatched(state)) {
    const watched = watchedProblems(state).filter(
      ({ code, member }) => code !== "watched-silent" || !hasProblemFor(refused, member ?? ""),
    );
    const general = [...refused, ...connectorProblems(state), ...processProblems(state), standbyProblem(state)];
    return [restorationProblem(state), ...watched, ...general].filter((problem) => problem !== null);
  }
  const primary = activePrimary(state);
  const durability = primary === null ? null : withoutFalseBlame(state, primary, durabilityProblem(state));
  const succession = successionProblem(state);
  const isRevoked =
    succession?.code === "primary-silent" &&
    refused.some(({ code, member }) => code === "token-revoked" && member === primary);
  const primaryProblems = primary === null ? [] : withoutExplained(serverProblems(state, primary));
  const others = Object.values(state.durable.members)
    .filter(({ name }) => name !== primary)
    .toSorted((a, b) => URGENCY[a.state] - URGENCY[b.state]);
  const all = [
    bootstrapProblem(state),
    restorationProblem(state),
    isRevoked ? null : succession,
    durability,
    // If commits are known to wait for replicas, a stalled commit is only a consequence, and is not listed as well. It
    // stays in the list if the disk is full, because that may be why the replicas receive nothing.
    ...primaryProblems.filter(
      ({ code, facts }) =>
        !["commit-stalled", "commits-wait"].includes(code) || durability?.code !== "commits-wait" || "disk" in facts,
    ),
    ...refused,
    ...refusedStreamProblems(state),
    ...others.flatMap((record) => memberProblems(state, record, { refused, failures })),
    ...losses,
    ...hostBlockers(state),
    ...configProblems(state),
    syncSiteProblem(state),
    ...connectorProblems(state),
    ...processProblems(state),
    standbyProblem(state),
    ...backupWarnings(state),
  ].filter((problem) => problem !== null);
  return mergeStreamProblems(state, all);
}

/**
 * Commits seem to wait when a replica loses its stream. If the primary has not polled since, it may be dead, and the
 * replicas not at fault. That commits are unprotected is known all the same.
 */
function withoutFalseBlame(state: ClusterState, primary: MemberName, problem: Problem | null): Problem | null {
  if (!isReporting(state, primary)) return null;
  const lastPollAt = state.live.hosts[primary]?.handledAt ?? 0;
  const mayHaveDied = Object.values(state.live.hosts).some(({ stalledAt }) => (stalledAt ?? 0) > lastPollAt);
  return mayHaveDied && problem?.code === "commits-wait" ? null : problem;
}

/** Leaves out each problem that another one of the same member has caused. */
function withoutExplained(problems: readonly Problem[]): Problem[] {
  const explained = new Set<string>(problems.flatMap(listExplained));
  return problems.filter(({ code }) => !explained.has(code));
}

function listExplained({ code, facts }: Problem): readonly string[] {
  const { explains = [] } = meaningOf(code);
  // While its replay is paused, PostgreSQL cannot follow a new primary's timeline, and `recover` would fail.
  const keepsFromStreaming = code === "replay-paused" && facts["log"] === "WAL";
  return keepsFromStreaming ? [...explains, "not-streaming", "not-replicating"] : explains;
}

const URGENCY: Record<MemberRecord["state"], number> = { failed: 0, shunned: 1, offline: 2, online: 3 };

/**
 * Lists a member's problems: what its agent reports, its state, and why its recovery failed. Its silence is left out if
 * the coordinator refuses its agent, because that refusal is the real problem.
 */
function memberProblems(
  state: ClusterState,
  record: MemberRecord,
  { refused, failures }: { refused: readonly Problem[]; failures: readonly FailedRecovery[] },
): Problem[] {
  if (isStoppedByHost(state, record.name) && isReporting(state, record.name))
    return [buildProblem(MEMBER_PROBLEMS, "stopped-by-host", { member: record.name })];
  if (isHeldByUpgrade(state, record.name) && isReporting(state, record.name))
    return [otherVersionProblem(state, record.name)];
  const reported = serverProblems(state, record.name);
  const stateIssue = stateProblem(state, record) ?? (reported.length === 0 ? unmarkedProblem(state, record) : null);
  const isExplained =
    stateIssue !== null && hasTrait(stateIssue, "follows-refusal") && hasProblemFor(refused, record.name);
  const isNew =
    stateIssue !== null &&
    !isExplained &&
    !isCoveredBySuccession(state, stateIssue) &&
    !lacksMemoryRows(state, record.name);
  const isOrderedOff = record.replicator === "offline";
  const ordered = isOrderedOff ? buildProblem(MEMBER_PROBLEMS, "replicator-offline", { member: record.name }) : null;
  const failed = recoveryProblem(state, record, failures);
  // If the member's last rebuild has failed, `datasource M recover` would fail again. So remove the remedy of
  // every other problem that recommends it.
  const mayStart = failed?.facts["cause"] === "server-does-not-start" && !isRoleUnusable(String(failed.facts["said"]));
  const isRefused = failed !== null && !mayStart && failed.commands.length > 0;
  const withoutRefused = (problem: Problem | null): Problem | null =>
    isRefused && problem?.commands.includes(`datasource ${record.name} recover`)
      ? { ...problem, remedy: "", commands: [] }
      : problem;
  const others = [...reported, unreachableProblem(state, record.name), ordered, isNew ? stateIssue : null];
  const lag = record.state === "online" ? behindProblem(state, record) : null;
  return withoutExplained([...others.map(withoutRefused), failed, lag].filter((problem) => problem !== null));
}

/** Whether `successionProblem` already says what has happened to the last primary. */
function isCoveredBySuccession(state: ClusterState, { member, remedy, facts }: Problem): boolean {
  return lastPrimary(state) === member && remedy === "" && facts["found"] === undefined;
}

function hasProblemFor(problems: readonly Problem[], name: MemberName): boolean {
  return problems.some(({ member }) => member === name);
}
