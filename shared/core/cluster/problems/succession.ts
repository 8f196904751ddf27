/** Detects that there is no primary, or that it is being replaced. */
import type { MemberName } from "../../../domain/names.ts";
import { recordsEnd, unitOf } from "../../../domain/position.ts";
import { type Problem, problemOf } from "../../../domain/problems/declare.ts";
import {
  type Backlog,
  type Election,
  type LostSite,
  OUTAGES,
  type Primary,
  PRIMARY_PROBLEMS,
  unknownOutage,
} from "../../../domain/problems/primary.ts";
import { lossLimitOf } from "../../../domain/settings.ts";
import { isHeard } from "../datasources.ts";
import { missingIn, missingQuorums } from "../durability/sync-sets.ts";
import { engineOf } from "../engines.ts";
import { startingHolder } from "../failover/at-work.ts";
import { heldBackMs } from "../failover/budget.ts";
import {
  backlogAgeMs,
  candidatesOf,
  choose,
  eligibleMembers,
  hasToApply,
  ineligible,
  ineligibleText,
  presentCandidates,
} from "../failover/candidates.ts";
import { membersAwaited } from "../failover/outage.ts";
import { hasSeveralDomains } from "../gtid-domains.ts";
import { hasDuplicateAgent } from "../identity/duplicate-agents.ts";
import { hasLostLog } from "../identity/lost-log.ts";
import { hasNoExpiry } from "../lease/lease.ts";
import { promisedUntil } from "../lease/promises.ts";
import type { ClusterState, PhaseOf } from "../state.ts";
import { isInActiveSite, lastPrimary, siteOf, sitesOf } from "../sites.ts";
import { unloggedOf } from "../unlogged.ts";

/** Returns an empty object, unless no member of the active site reports and another site could take over. */
function lostSiteFacts(state: ClusterState): LostSite {
  const names = Object.keys(state.durable.members);
  if (names.some((name) => isInActiveSite(state, name) && isHeard(state, name))) return {};
  const sites = siteFacts(state);
  if (sites.otherSites.length > 0) return { ...sites, isSiteSilent: true };
  // Members that returned after the primary's last poll are not in its electorate, so only an operator's force can
  // promote them.
  const asserted = { epoch: state.durable.epoch, proof: "asserted" } as const;
  const returned = names.filter((name) => isHeard(state, name) && ineligible(state, asserted, name) === null);
  const otherSites = sites.site === null ? [] : sitesOf(state, returned);
  return otherSites.length === 0 ? {} : { ...sites, otherSites, isSiteSilent: true, needsForce: true };
}

function siteFacts(state: ClusterState): { site: string | null; otherSites: string[] } {
  const site = siteOf(state, lastPrimary(state)) ?? null;
  const present = presentCandidates(state, { epoch: state.durable.epoch });
  return { site, otherSites: sitesOf(state, present).filter((other) => site !== null && other !== site) };
}

/**
 * Returns the problem with the primary, or with its absence. Returns null if a primary serves, or if a switch is moving
 * it.
 */
export function successionProblem(state: ClusterState): Problem | null {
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
          : problemOf(PRIMARY_PROBLEMS, "primary-opening", { member, ...backlogOf(state, member) });
      if (isHeard(state, member)) return notWritable(state, member);
      if (state.live.at - state.live.phaseAt < settings.pollMs) return null;
      return problemOf(PRIMARY_PROBLEMS, "primary-silent", primaryFacts(state, member));
    }
    case "deposing":
      return problemOf(PRIMARY_PROBLEMS, "primary-ending", primaryFacts(state, phase.primary));
    case "collecting":
      return problemOf(PRIMARY_PROBLEMS, "failover-under-way", electionFacts(state, phase));
    case "vacant":
      return outage(state, phase);
  }
}

function backlogOf(state: ClusterState, member: MemberName): Backlog {
  const server = state.live.hosts[member]?.poll.server;
  if (!server?.position || !hasToApply(server)) return {};
  const { position, applied } = server;
  const ageMs = backlogAgeMs(state, member);
  const toApply = recordsEnd(position) - (applied ?? 0);
  return { applier: member, toApply, unit: unitOf(position.engine), ...(ageMs !== null && { ageMs }) };
}

/** An unresponsive server is not reported here, because it may still serve its clients. */
function notWritable({ live }: ClusterState, member: MemberName): Problem | null {
  const report = live.hosts[member]?.poll.server?.report;
  if (!report || report.state === "unresponsive" || (report.state === "running" && report.writable)) return null;
  return problemOf(PRIMARY_PROBLEMS, "primary-not-writable", { member, isRunning: report.state === "running" });
}

function primaryFacts(state: ClusterState, member: MemberName): Primary {
  const { policy, settings } = state.durable;
  const silentMs = state.live.at - (state.live.hosts[member]?.handledAt ?? -Infinity);
  return {
    member,
    policy,
    isFailoverNear: policy === "automatic" && !hasNoExpiry(state) && silentMs < 3 * settings.ttlMs,
    isReporting: isHeard(state, member),
    hasTwoAgents: hasDuplicateAgent(state, member),
    leaseExpires: !hasNoExpiry(state),
    ...lostSiteFacts(state),
  };
}

function electionFacts(state: ClusterState, phase: PhaseOf<"collecting">): Election {
  const { deposed, cause, proof } = phase;
  const uncompared = uncomparedMembers(state, phase);
  const facts = {
    deposed,
    cause,
    uncompared,
    awaited: unreadMembers(state, phase),
    heldBackMs: heldBackMs(state, phase),
    ...lostSiteFacts(state),
    // The winner applies its own backlog before it takes the old primary's last commits.
    ...(phase.salvage.kind === "fetching" && backlogOf(state, phase.salvage.winner)),
  };
  if (startingHolder(state) !== null) return { ...facts, waitsFor: "start" };
  if (uncompared.length > 0) return { ...facts, waitsFor: "domains" };
  if (cause === "lease-lost" && proof === "released") return { ...facts, waitsFor: "reopening" };
  if (proof !== "released" && promisedUntil(state) !== null) return { ...facts, waitsFor: "promises" };
  if (facts.awaited.length > 0) return { ...facts, waitsFor: "members" };
  return { ...facts, waitsFor: facts.heldBackMs > 0 ? "budget" : "nothing" };
}

function outage(state: ClusterState, phase: PhaseOf<"vacant">): Problem {
  const { dataservice, policy, settings, members } = state.durable;
  const { code, deposed, cause, welcomed } = phase;
  const { bytes: lossLimit, unit: lossUnit = "bytes" } = lossLimitOf(settings, engineOf(state, deposed));
  // A later release may have stored a code that this one does not know.
  const rows = Object.hasOwn(OUTAGES, code) ? OUTAGES : { [code]: unknownOutage(code) };
  const best = choose(candidatesOf(state, eligibleMembers(state, phase), null));
  return problemOf(rows, code as string, {
    dataservice,
    deposed,
    cause,
    policy,
    welcomed,
    isOnline: members[deposed]?.state === "online",
    awaited: code === "members-awaited" ? membersAwaited(state, phase) : unreadMembers(state, phase),
    obstacles: Object.keys(members).flatMap((name) => {
      const why = ineligible(state, phase, name);
      return why === null ? [] : [`${name} (${ineligibleText(why)})`];
    }),
    uncompared: code === "upstream-writable" ? [] : uncomparedMembers(state, phase),
    lacksUnlogged: best.kind === "chosen" && unloggedOf(state, best.winner.member) > 0,
    ...(hasLostLog(state, deposed) && { hasLostLog: true }),
    bootWaitMs: settings.bootWaitMs,
    ...siteFacts(state),
    ...lostSiteFacts(state),
    lossLimit,
    lossUnit,
  });
}

/** Lists the members with several GTID domains, if no other member can take over. */
function uncomparedMembers(state: ClusterState, phase: PhaseOf<"vacant" | "collecting">): MemberName[] {
  if (eligibleMembers(state, phase).length > 0) return [];
  return Object.keys(state.durable.members).filter((name) => isHeard(state, name) && hasSeveralDomains(state, name));
}

function unreadMembers(state: ClusterState, phase: PhaseOf<"vacant" | "collecting">): MemberName[] {
  return missingIn(missingQuorums(state, eligibleMembers(state, phase)));
}
