/** Detects replicas that lag, and makes sure that a broken stream is reported only once. */
import type { MemberName } from "../../../domain/names.ts";
import { type Problem, buildProblem } from "../../../domain/problems/declare.ts";
import { STREAM_PROBLEMS } from "../../../domain/problems/streams.ts";
import { isReporting, activePrimary } from "../members/datasources.ts";
import { listRefusedMembers } from "../members/reach.ts";
import { refusedStreamsProblem } from "../defects/refused-streams.ts";
import { isWaitingForDelay, dataAgeMs, isPrimaryServing } from "../members/replication.ts";
import type { ClusterState, MemberRecord } from "../state/state.ts";

const BEHIND_MS = 60_000;

export function behindProblem(state: ClusterState, { name: member, neverPrimary }: MemberRecord): Problem | null {
  const isCompared = isPrimaryServing(state) && isReporting(state, member) && state.live.hosts[member]?.replay;
  const ageMs = isCompared ? dataAgeMs(state, member) : null;
  if (ageMs === null || ageMs <= BEHIND_MS) return null;
  const delayed = state.live.hosts[member]?.poll.server?.health.delay && { isDelayed: true };
  return buildProblem(STREAM_PROBLEMS, "replica-behind", { member, ageMs, neverPrimary, ...delayed });
}

/** Accounts replicate, so a fault in one is reported only for the primary if that has it too. Spec: REACH-4 */
export function refusedStreamProblems(state: ClusterState): Problem[] {
  const all = Object.keys(state.durable.members).flatMap((member) => refusedStreamsProblem(state, member) ?? []);
  const inAccount = all.filter(({ facts }) => [facts["names"]].flat().includes("account"));
  const original = inAccount.find(({ member }) => member === activePrimary(state));
  return all.filter((problem) => !original || problem === original || !inAccount.includes(problem));
}

/**
 * Merges the problems about broken replication streams, so that each fault is reported once.
 * - `not-replicating` is dropped if the member also has `not-streaming`, which says why.
 * - `not-streaming` is dropped if the member has `log-removed`, which says more.
 * - Both are dropped if the primary refuses that member's login, which `replication-refused` reports.
 * - If several replicas give the same reason for `not-streaming`, that becomes one problem of the primary.
 *   Spec: STATE-6
 */
export function mergeStreamProblems(state: ClusterState, all: Problem[]): Problem[] {
  const primary = activePrimary(state);
  const refused = primary === null ? [] : listRefusedMembers(state, primary);
  const problems = all.filter(
    ({ code, member }) => (code !== "not-streaming" && code !== "not-replicating") || !refused.includes(member ?? ""),
  );
  const reports = problems.filter(({ code }) => code === "not-streaming");
  const lacksLog = (name: MemberName | null) =>
    problems.some(({ code, member }) => code === "log-removed" && member === name);
  if (primary === null || reports.length === 0) return problems;
  const withSameReason = ({ facts }: Problem): MemberName[] =>
    reports
      .flatMap((other) =>
        other.facts["said"] === facts["said"] && !lacksLog(other.member) ? (other.member ?? []) : [],
      )
      .toSorted();
  return problems.flatMap((problem) => {
    const { code, member, facts } = problem;
    if (code === "not-replicating") return reports.some((report) => report.member === member) ? [] : problem;
    if (code !== "not-streaming") return problem;
    if (lacksLog(member)) return [];
    if (member !== null && isWaitingForDelay(state, member)) return problem;
    // If someone has stopped several replicas by hand, the primary is not to blame.
    const isByHand = Array.isArray(facts["names"]) && facts["names"].includes("by-hand");
    const members = isByHand && member !== null ? [member] : withSameReason(problem);
    if (members.length === 1) {
      const failed = problems.find((other) => other.code === "not-replicating" && other.member === member);
      return failed ? withRemedyOf(failed, problem) : problem;
    }
    const shared = { member: primary, members, said: String(facts["said"]), log: String(facts["log"]) };
    return members[0] === member ? buildProblem(STREAM_PROBLEMS, "primary-not-sending", shared) : [];
  });
}

function withRemedyOf({ remedy, commands }: Problem, problem: Problem): Problem {
  return { ...problem, remedy, commands };
}
