/** Detects that there is no primary, or that it is being replaced. */
import { isSetByOperator } from "../../../domain/datasource.ts";
import type { MemberName } from "../../../domain/names.ts";
import { recordsEnd, getLogUnit } from "../../../domain/position.ts";
import { type Problem, type ProblemFacts, buildFromRow, buildProblem } from "../../../domain/problems/declare.ts";
import {
  type BacklogFacts,
  describeWait,
  type ElectionFacts,
  type LostSiteFacts,
  OUTAGE_PROBLEMS,
  type PrimaryFacts,
  PRIMARY_PROBLEMS,
  unknownOutageRow,
} from "../../../domain/problems/primary.ts";
import { getLossLimit } from "../../../domain/settings.ts";
import { isReporting } from "../members/datasources.ts";
import { mayHaveReleasedCommits } from "../durability/degrade.ts";
import { listMissingMembers, missingQuorums } from "../durability/sync-sets.ts";
import { getMemberEngine } from "../members/engines.ts";
import { startingOldPrimary } from "../failover/slow-candidates.ts";
import { budgetDelayMs } from "../failover/budget.ts";
import {
  backlogAgeMs,
  buildCandidates,
  chooseMostAdvanced,
  eligibleMembers,
  hasUnappliedLog,
  whyIneligible,
  describeIneligible,
  presentCandidates,
} from "../failover/candidates.ts";
import { buildLossFacts } from "../failover/loss.ts";
import { listAwaitedMembers } from "../failover/outage.ts";
import { canFetchTail } from "../failover/salvage.ts";
import { findBlockedWinner } from "../failover/unpromotable.ts";
import { hasSeveralDomains } from "../members/gtid-domains.ts";
import { hasDuplicateAgent } from "../identity/duplicate-agents.ts";
import { hasLostLog } from "../identity/lost-log.ts";
import { needsPromises } from "../lease/electorate.ts";
import { hasNoExpiry } from "../lease/lease.ts";
import { promisedUntil } from "../lease/promises.ts";
import type { ClusterState, PhaseOf } from "../state/state.ts";
import { isInActiveSite, lastPrimary, getSite, listSites } from "../members/sites.ts";
import { countUnlogged } from "../members/unlogged.ts";
import { findWait } from "./awaited.ts";

/**
 * Returns the facts for advising a failover to another site, if no member of the primary's site reports and another
 * site could take over. Otherwise it returns an empty object.
 */
function lostSiteFacts(state: ClusterState): LostSiteFacts {
  const names = Object.keys(state.durable.members);
  if (names.some((name) => isInActiveSite(state, name) && isReporting(state, name))) return {};
  const sites = siteFacts(state);
  if (sites.otherSites.length > 0) return { ...sites, isSiteSilent: true };
  // Look for members that came back after the primary's last poll. The primary did not know them as electable, so only
  // a forced failover can promote them.
  const asserted = { epoch: state.durable.epoch, proof: "asserted" } as const;
  const returned = names.filter((name) => isReporting(state, name) && whyIneligible(state, asserted, name) === null);
  const otherSites = sites.site === null ? [] : listSites(state, returned);
  return otherSites.length === 0 ? {} : { ...sites, otherSites, isSiteSilent: true, needsForce: true };
}

function siteFacts(state: ClusterState): { site: string | null; otherSites: string[] } {
  const site = getSite(state, lastPrimary(state)) ?? null;
  const present = presentCandidates(state, { epoch: state.durable.epoch });
  return { site, otherSites: listSites(state, present).filter((other) => site !== null && other !== site) };
}

/**
 * Returns the problem with the primary, or with its absence, which ends with what is awaited. Returns null if a primary
 * serves, or if a switch is moving it. Spec: PROBLEM-7
 */
export function successionProblem(state: ClusterState): Problem | null {
  const problem = findPhaseProblem(state);
  const wait = problem && findWait(state);
  if (!wait) return problem;
  const waitLeftMs = wait.leftMs === null ? null : Math.max(1, Math.ceil(wait.leftMs / 1_000)) * 1_000;
  const facts = { ...problem.facts, waitingFor: wait.what, waitLeftMs };
  const renewal = wait.isForPromise ? " A primary that still runs keeps renewing it." : "";
  return { ...problem, detail: `${problem.detail} ${describeWait(wait.what, waitLeftMs)}${renewal}`, facts };
}

function findPhaseProblem(state: ClusterState): Problem | null {
  const { phase, plan, restoration, settings } = state.durable;
  if (restoration?.kind === "reporting" || plan?.kind === "switch") return null;
  switch (phase.kind) {
    case "founding":
      return null;
    case "reigning": {
      const { primary: member, opened, how } = phase;
      if (!opened)
        return how === "adopt"
          ? null
          : buildProblem(PRIMARY_PROBLEMS, "primary-opening", { member, ...backlogFacts(state, member) });
      if (isReporting(state, member)) return notWritableProblem(state, member);
      // A new instance of the coordinator gives the primary one poll interval to be heard.
      if (!state.live.hosts[member] && state.live.at - state.live.phaseAt < settings.pollMs) return null;
      return buildProblem(PRIMARY_PROBLEMS, "primary-silent", primaryFacts(state, member));
    }
    case "deposing":
      return buildProblem(PRIMARY_PROBLEMS, "primary-ending", primaryFacts(state, phase.primary));
    case "collecting":
      return buildProblem(PRIMARY_PROBLEMS, "failover-under-way", electionFacts(state, phase));
    case "vacant":
      return outageProblem(state, phase);
  }
}

function backlogFacts(state: ClusterState, member: MemberName): BacklogFacts {
  const server = state.live.hosts[member]?.poll.server;
  if (!server?.position || !hasUnappliedLog(server)) return {};
  const { position, applied } = server;
  const ageMs = backlogAgeMs(state, member);
  const toApply = recordsEnd(position) - (applied ?? 0);
  return { applier: member, toApply, unit: getLogUnit(position.engine), ...(ageMs !== null && { ageMs }) };
}

/**
 * Reports a primary whose server is read-only or not running. An unresponsive server is not reported here, because it
 * may still serve its clients.
 */
function notWritableProblem({ live }: ClusterState, member: MemberName): Problem | null {
  const report = live.hosts[member]?.poll.server?.report;
  if (!report || report.state === "unresponsive" || (report.state === "running" && report.writable)) return null;
  return buildProblem(PRIMARY_PROBLEMS, "primary-not-writable", { member, isRunning: report.state === "running" });
}

function primaryFacts(state: ClusterState, member: MemberName): PrimaryFacts {
  const { policy } = state.durable;
  const { leftMs = null, isForPromise = false } = findWait(state) ?? {};
  return {
    member,
    policy,
    isFailoverNear: policy === "automatic" && leftMs !== null && !isForPromise,
    isReporting: isReporting(state, member),
    hasTwoAgents: hasDuplicateAgent(state, member),
    leaseExpires: !hasNoExpiry(state),
    ...(!hasNoExpiry(state) && !needsPromises(state, { primary: member }) && { isAlone: true }),
    ...(mayHaveReleasedCommits(state, member) && { mayHaveReleased: true }),
    ...lostSiteFacts(state),
  };
}

function electionFacts(state: ClusterState, phase: PhaseOf<"collecting">): ElectionFacts {
  const { deposed, cause, proof } = phase;
  const uncompared = uncomparedMembers(state, phase);
  const facts = {
    deposed,
    cause,
    uncompared,
    awaited: missingQuorumMembers(state, phase),
    heldBackMs: budgetDelayMs(state, phase),
    ...lostSiteFacts(state),
    // The winner first applies the log that it has already received, and only then the part that it fetches from the
    // old primary.
    ...(phase.salvage.kind === "fetching" && backlogFacts(state, phase.salvage.winner)),
  };
  if (startingOldPrimary(state) !== null) return { ...facts, waitsFor: "start" };
  if (uncompared.length > 0) return { ...facts, waitsFor: "domains" };
  if (cause === "lease-lost" && proof === "released") return { ...facts, waitsFor: "reopening" };
  if (proof !== "released" && promisedUntil(state) !== null) return { ...facts, waitsFor: "promises" };
  if (facts.awaited.length > 0) return { ...facts, waitsFor: "members" };
  return { ...facts, waitsFor: facts.heldBackMs > 0 ? "budget" : "nothing" };
}

function outageProblem(state: ClusterState, phase: PhaseOf<"vacant">): Problem {
  const { dataservice, policy, settings, members } = state.durable;
  const { code, deposed, cause, welcomed } = phase;
  const { bytes: lossLimit, unit: lossUnit = "bytes" } = getLossLimit(settings, getMemberEngine(state, deposed));
  const { reason = { kind: "none" } } = members[deposed] ?? {};
  // A later release may have stored a code that this one does not know.
  const row = Object.hasOwn(OUTAGE_PROBLEMS, code) ? OUTAGE_PROBLEMS[code] : unknownOutageRow(code);
  const eligible = eligibleMembers(state, phase);
  const candidates = buildCandidates(state, eligible, null);
  const best = chooseMostAdvanced(candidates);
  // An election that fetches the old primary's log loses nothing.
  const winner = best.kind === "chosen" && !canFetchTail(state, phase) ? best.winner : null;
  return buildFromRow(row, code, {
    dataservice,
    deposed,
    cause,
    policy,
    welcomed,
    isOnline: members[deposed]?.state === "online",
    awaited: code === "members-awaited" ? listAwaitedMembers(state, phase) : missingQuorumMembers(state, phase),
    obstacles: Object.keys(members).flatMap((name) => {
      const why = whyIneligible(state, phase, name);
      return why === null ? [] : [`${name} (${describeIneligible(why)})`];
    }),
    uncompared: code === "upstream-writable" ? [] : uncomparedMembers(state, phase),
    lacksUnlogged: best.kind === "chosen" && countUnlogged(state, best.winner.member) > 0,
    ...(hasLostLog(state, deposed) && { hasLostLog: true }),
    bootWaitMs: settings.bootWaitMs,
    ...(code === "promotion-failed" && blockedFacts(state, phase)),
    ...siteFacts(state),
    ...lostSiteFacts(state),
    lossLimit,
    lossUnit,
    ...(winner?.missing && buildLossFacts(state, phase, { best: winner, candidates })),
    ...(winner && missingQuorums(state, eligible).length > 0 && { lacksQuorum: true }),
    ...(code === "commits-missing" && { hasOther: eligible.length > 0, isKeptOut: isSetByOperator(reason) }),
  });
}

function blockedFacts(state: ClusterState, phase: PhaseOf<"vacant">): ProblemFacts {
  const { member, reason = "" } = findBlockedWinner(state, phase) ?? {};
  if (member === undefined) return {};
  const present = presentCandidates(state, phase);
  const last = state.durable.reigns.findLast(({ opened }) => opened)?.member ?? member;
  const sound = last !== member && !present.includes(last) && { sound: last };
  return { blocked: member, blockedBy: reason, hasOther: present.length > 1, ...sound };
}

/**
 * Lists the members whose positions cannot be compared, because they have several GTID domains. The list is empty if
 * another member can take over.
 */
function uncomparedMembers(state: ClusterState, phase: PhaseOf<"vacant" | "collecting">): MemberName[] {
  if (eligibleMembers(state, phase).length > 0) return [];
  return Object.keys(state.durable.members).filter(
    (name) => isReporting(state, name) && hasSeveralDomains(state, name),
  );
}

function missingQuorumMembers(state: ClusterState, phase: PhaseOf<"vacant" | "collecting">): MemberName[] {
  return listMissingMembers(missingQuorums(state, eligibleMembers(state, phase)));
}
