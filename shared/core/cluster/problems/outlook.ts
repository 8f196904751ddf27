/**
 * Predicts what a failover would do if the primary failed now, and why, for each member. It uses the election's own
 * rules (failover/candidates.ts). The result is only displayed, and no decision depends on it.
 */
import type { Ineligible } from "../state/events.ts";
import type { MemberName } from "../../../domain/names.ts";
import type { Position } from "../../../domain/position.ts";
import { getLossLimit } from "../../../domain/settings.ts";
import { isReporting } from "../members/datasources.ts";
import type { Defect } from "../defects/defects.ts";
import { toMissingFacts } from "../failover/missing-commits.ts";
import { isProtected, listMissingMembers, missingQuorums } from "../durability/sync-sets.ts";
import { budgetDelayMs } from "../failover/budget.ts";
import {
  findDecidingRule,
  type Candidate,
  buildCandidates,
  chooseMostAdvanced,
  eligibleMembers,
  whyIneligible,
  describeIneligible,
  filterReachable,
  toShownReason,
} from "../failover/candidates.ts";
import { findLossObstacle } from "../failover/no-primary.ts";
import { whyPolicyForbidsElection } from "../failover/policy.ts";
import { findPromotionObstacle } from "../failover/promotion-obstacle.ts";
import { screenCandidates } from "../failover/unpromotable.ts";
import { bootstrapProblem, restorationProblem, installationProblem, isolationProblem } from "./dataservice.ts";
import { remedyForIneligible } from "./ineligible-remedies.ts";
import { successionProblem } from "./succession.ts";
import { hasReceivedAll } from "../members/replication.ts";
import type { ClusterState, PhaseOf } from "../state/state.ts";
import { countUnlogged } from "../members/unlogged.ts";
import { type Problem, buildProblem } from "../../../domain/problems/declare.ts";
import { FAILOVER_FORECASTS, SHUN_DIVERGED_REMEDY } from "../../../domain/problems/dataservice.ts";
import { SEE_WHY } from "../../../domain/problems/primary.ts";
import { getMemberEngine } from "../members/engines.ts";
import { mayWin, getSite } from "../members/sites.ts";

export interface MemberOutlook {
  member: MemberName;
  /** A `successor` would be elected. A `candidate` could be elected, but another member comes first. */
  verdict: "primary" | "successor" | "candidate" | "excluded";
  /** Why it cannot be elected, as a stable code; empty if it can. */
  code: Ineligible | "behind" | "candidates-diverged" | "other-site" | "unreachable" | "cannot-be-promoted" | "";
  detail: string;
  remedy: string;
}

export interface Outlook {
  /** The member that would take over automatically, or null if none would. */
  successor: MemberName | null;
  /** Why no member would take over, as a stable code. It is empty if one would. */
  code: string;
  detail: string;
  remedy: string;
  members: MemberOutlook[];
  /** What keeps a member from taking over. */
  obstacle: Problem | null;
}

const UNREACHABLE = "no other member can connect to its server";

type PlainForecast = Exclude<keyof typeof FAILOVER_FORECASTS, "commits-missing">;

/** The reign for which a successor is sought, and its primary. */
type EndingReign = Pick<PhaseOf<"vacant">, "epoch" | "deposed">;

/**
 * Builds the outlook that `why` and `validate` show. `problems` are the current problems, which supply the remedy for
 * each excluded member. The real outcome can differ, because it depends on how the primary fails: a host that dies can
 * take the last writes with it. Spec: STATE-7
 */
export function computeOutlook(state: ClusterState, problems: readonly Problem[]): Outlook {
  const { phase, members } = state.durable;
  const outdated = installationProblem(state) ?? isolationProblem(state);
  const unready = outdated ?? restorationProblem(state) ?? bootstrapProblem(state);
  if (outdated || phase.kind === "founding" || state.durable.restoration?.kind === "reporting") {
    const { code, detail, remedy } = unready ?? { code: "not-founded", detail: "", remedy: "" };
    return { successor: null, code, detail, remedy, members: [], obstacle: null };
  }
  const isOver = phase.kind === "collecting" || phase.kind === "vacant";
  const reign: EndingReign = isOver ? phase : { epoch: phase.epoch, deposed: phase.primary };
  const search = isOver ? phase : reign;
  const candidates = currentCandidates(state, search, reign);
  // Compare only the candidates whose site allows them to win. If a member in another site has more log, the winner
  // first fetches it from there.
  const allowed = candidates.filter(
    ({ member, isUnpromotable }) => !isUnpromotable && mayWin(state, member, phase.kind === "collecting" ? phase : {}),
  );
  // An unreachable candidate is still elected if there is no other. Spec: REACH-2
  const reachable = filterReachable(allowed);
  const winners = reachable.length > 0 ? reachable : allowed;
  const choice = chooseMostAdvanced(winners);
  const best = choice.kind === "chosen" ? choice.winner : null;
  // While the primary is silent or being replaced, what is awaited matters more than what another failure would do.
  const present = successionProblem(state);
  const obstacle = isOver ? present : findFailoverBlocker(state, reign, candidates);
  const shown = present ?? obstacle;
  const isBlocked = obstacle !== null && obstacle.code !== "failover-held-back";
  return {
    successor: isBlocked ? null : (best?.member ?? null),
    code: shown?.code ?? "",
    detail: shown?.detail ?? describeTakeover(state, reign, best),
    remedy: shown?.remedy.replace(SEE_WHY.text, "") ?? "",
    obstacle,
    members: Object.keys(members).map((name): MemberOutlook => {
      if (name === reign.deposed && !isOver) {
        return { member: name, verdict: "primary", code: "", detail: `${name} is the primary.`, remedy: "" };
      }
      const candidate = candidates.find(({ member }) => member === name);
      if (candidate?.isUnpromotable === true) return unpromotableOutlook(state, name, problems);
      if (candidate?.isUnreached === true) return unreachableOutlook(name, name === best?.member, problems);
      if (candidate && !winners.includes(candidate)) return otherSiteOutlook(name, getSite(state, name), isOver);
      if (!candidate) return excludedOutlook(state, { name, why: whyIneligible(state, search, name) }, problems);
      if (!best) return divergedOutlook(name);
      const outlook = electableOutlook(candidate, best, isBlocked && (!isOver || !!best.missing));
      return isOver ? outlook : withStaleData(state, outlook, problems);
    }),
  };
}

function describeTakeover({ durable }: ClusterState, { deposed }: EndingReign, best: Candidate | null): string {
  const risk =
    durable.durability === "async" ? ` With async, the newest commits can be lost with ${deposed}'s host.` : "";
  return `If ${deposed} fails now, ${best?.member} takes over${best ? describeDoubt(best) : ""}.${risk}`;
}

/** Such a member is elected for want of a better one, and may not serve its clients. */
function describeDoubt({ isUnreached, defects = [] }: Candidate): string {
  if (isUnreached === true) return `, although ${UNREACHABLE}`;
  const grave = defects.find(({ grade }) => grade === "grave");
  return grave ? `, although it ${grave.summary}` : "";
}

/**
 * Returns the members that could be elected now, with their positions. Members report at different moments while the
 * primary keeps writing, so their positions differ by chance. All that were up to date at their last poll therefore get
 * the same position. Spec: STATE-7
 */
function currentCandidates(
  state: ClusterState,
  search: Parameters<typeof eligibleMembers>[1],
  { deposed }: EndingReign,
): Candidate[] {
  const names = eligibleMembers(state, search).filter((name) => isReporting(state, name) || name === deposed);
  const candidates = buildCandidates(state, names, null);
  const upToDate = candidates.filter(({ member }) => hasReceivedAll(state, member));
  const furthest = chooseMostAdvanced(upToDate);
  if (furthest.kind !== "chosen") return candidates;
  const { position } = furthest.winner;
  return candidates.map((candidate) => (upToDate.includes(candidate) ? withPosition(candidate, position) : candidate));
}

function withPosition(candidate: Candidate, position: Position): Candidate {
  return { ...candidate, position };
}

export function buildForecast(
  state: ClusterState,
  primary: MemberName,
  code: PlainForecast,
  members: readonly MemberName[] = [],
): Problem {
  const { policy, settings } = state.durable;
  const { bytes: lossLimit, unit: lossUnit = "bytes" } = getLossLimit(settings, getMemberEngine(state, primary));
  const lacksUnlogged = members.some((name) => countUnlogged(state, name) > 0);
  const facts = { primary, policy, members, lossLimit, lossUnit, heldBackMs: failoverDelayMs(state) };
  return buildProblem(FAILOVER_FORECASTS, code, { ...facts, ...(lacksUnlogged && { lacksUnlogged }) });
}

function failoverDelayMs(state: ClusterState): number {
  return budgetDelayMs(state, { cause: "server-died", byOperator: false });
}

/** Returns why no member would take over automatically if the primary failed now, or null if one would. */
function findFailoverBlocker(
  state: ClusterState,
  reign: EndingReign,
  candidates: readonly Candidate[],
): Problem | null {
  const forecast = (code: PlainForecast, members: readonly MemberName[] = []) =>
    buildForecast(state, reign.deposed, code, members);
  const choice = chooseMostAdvanced(candidates);
  if (choice.kind === "none") return forecast("no-candidate");
  const { blocked } = screenCandidates(state, {}, [...candidates]);
  if (blocked) return forecast("no-candidate", [blocked.member]);
  if (!candidates.some(({ member }) => mayWin(state, member))) return forecast("no-candidate-in-site");
  if (whyPolicyForbidsElection(state, "server-died") !== null) return forecast("not-automatic");
  const names = candidates.map(({ member }) => member);
  const unread = listMissingMembers(missingQuorums(state, names));
  if (unread.length > 0) return forecast("read-quorum-missing", unread);
  if (choice.kind === "diverged") return forecast("candidates-diverged", choice.members);
  const { member, missing } = choice.winner;
  if (missing)
    return buildProblem(FAILOVER_FORECASTS, "commits-missing", {
      ...toMissingFacts(member, missing),
      members: [member],
    });
  const hasAll = hasReceivedAll(state, member) && countUnlogged(state, member) === 0;
  const isBehind = !hasAll && findLossObstacle(state, reign) === "loss-exceeds-limit";
  if (isBehind) return forecast("loss-exceeds-limit", [member]);
  return failoverDelayMs(state) === 0 ? null : forecast("failover-held-back", [member]);
}

function electableOutlook(candidate: Candidate, winner: Candidate, isBlocked: boolean): MemberOutlook {
  const { member } = candidate;
  if (member === winner.member) {
    const detail = `${member} is the first to take over${isBlocked ? ", but not automatically" : ""}.`;
    return { member, verdict: "successor", code: "", detail, remedy: "" };
  }
  const detail = `${member} can take over. ${winner.member} comes first: ${describeAdvantage(winner, candidate)}.`;
  return { member, verdict: "candidate", code: "", detail, remedy: "" };
}

/** A replica that has stopped replicating can still be elected, so the outlook must say what that would cost. */
function withStaleData(state: ClusterState, outlook: MemberOutlook, problems: readonly Problem[]): MemberOutlook {
  const isFailed = state.durable.members[outlook.member]?.state === "failed";
  if (!isFailed || hasReceivedAll(state, outlook.member) || isProtected(state)) return outlook;
  const remedy = problems.find(({ member }) => member === outlook.member)?.remedy ?? "";
  return { ...outlook, detail: `${outlook.detail} It is FAILED, so it may lack the last commits.`, remedy };
}

function otherSiteOutlook(member: MemberName, site: string | undefined, isOver: boolean): MemberOutlook {
  const detail = `${member} does not take over automatically: it is in another site, ${site}.`;
  const remedy = `To move there, run \`${isOver ? "failover" : "switch"} to site ${site}\`.`;
  return { member, verdict: "excluded", code: "other-site", detail, remedy };
}

function unreachableOutlook(member: MemberName, isSuccessor: boolean, problems: readonly Problem[]): MemberOutlook {
  const detail = `${member} ${isSuccessor ? "is the first to take over, but" : "would take over last, and"} may serve no clients: ${UNREACHABLE}.`;
  const remedy = problems.find((problem) => problem.member === member)?.remedy ?? "";
  return { member, verdict: isSuccessor ? "successor" : "excluded", code: "unreachable", detail, remedy };
}

function unpromotableOutlook(state: ClusterState, member: MemberName, problems: readonly Problem[]): MemberOutlook {
  const detail = `${member} cannot take over: ${findPromotionObstacle(state, member)?.reason}.`;
  const remedy = problems.find((problem) => problem.member === member)?.remedy ?? "";
  return { member, verdict: "excluded", code: "cannot-be-promoted", detail, remedy };
}

function divergedOutlook(member: MemberName): MemberOutlook {
  const detail = `${member} cannot take over automatically: others hold different transactions.`;
  return { member, verdict: "excluded", code: "candidates-diverged", detail, remedy: SHUN_DIVERGED_REMEDY };
}

function describeAdvantage(winner: Candidate, other: Candidate): string {
  const advantage = findDecidingRule(winner, other);
  switch (advantage) {
    case "log":
      return "it is more advanced";
    case "missing":
      return `${other.member} may lack acknowledged commits`;
    case "unreached":
      return `nobody reaches ${other.member}`;
    case "unpromotable":
    case "has-failed":
      return `the last promotion of ${other.member} failed`;
    case "on-trial":
      return `a new configuration has not been tested on ${other.member} yet`;
    case "preferred":
      return "it was the primary last";
    case "late":
      return `${other.member} has more to apply before it can open`;
    case "site":
      return "it is in the active site";
    case "grave":
    case "noticeable":
    case "slight": {
      const isOwn = ({ code }: Defect): boolean => !winner.defects?.some((shared) => shared.code === code);
      const defects = other.defects?.filter(({ grade }) => grade === advantage) ?? [];
      return `${other.member} ${(defects.find(isOwn) ?? defects[0])?.summary}`;
    }
    case "priority":
      return `its priority is ${winner.priority}, that of ${other.member} ${other.priority}`;
    case "name":
      return "both are equal, and its name comes first";
  }
}

/**
 * Explains why a member cannot take over. If the member has a current problem, that is shown instead of the election's
 * reason, which may be only a consequence of the problem.
 */
function excludedOutlook(
  state: ClusterState,
  { name, why }: { name: MemberName; why: ReturnType<typeof whyIneligible> },
  problems: readonly Problem[],
): MemberOutlook {
  const base = { member: name, verdict: "excluded" } as const;
  const problem = problems.find(({ member }) => member === name);
  const cannot = `${name} cannot take over`;
  if (why === null && isReporting(state, name))
    return { ...base, code: "behind", detail: `${cannot}: others have more.`, remedy: "" };
  const code = why === null ? "silent" : toShownReason(state, name, why);
  const { phase } = state.durable;
  const lacksPrimary = phase.kind === "vacant" && phase.deposed !== name;
  const usesElectionReason = why === null || why === "never-primary" || problem === undefined;
  return {
    ...base,
    code,
    detail: usesElectionReason ? `${cannot}: ${describeIneligible(code)}.` : `${cannot}. ${problem.detail}`,
    remedy: why !== "never-primary" && problem ? problem.remedy : remedyForIneligible(code, name, lacksPrimary),
  };
}
