/**
 * What a failover would do if the primary failed at this moment, and why, member by member. The verdicts are those of
 * the election itself (failover/candidates.ts). They are for people to read, and no decision rests on them.
 */
import type { MemberName } from "../../domain/names.ts";
import type { Position } from "../../domain/position.ts";
import { lossLimitOf } from "../../domain/settings.ts";
import { beginWork } from "./context.ts";
import { isHeard } from "./datasources.ts";
import { isProtected, missingQuorums } from "./durability/sync-sets.ts";
import { heldBackMs } from "./failover/budget.ts";
import {
  advantageOf,
  type Candidate,
  candidatesOf,
  choose,
  eligibleMembers,
  ineligible,
  ineligibleText,
} from "./failover/candidates.ts";
import { isLossBeyondLimit } from "./failover/no-primary.ts";
import { whyNobodySucceeds } from "./failover/policy.ts";
import { bootstrapProblem, restorationProblem } from "./problems/dataservice.ts";
import { installationProblem } from "./problems/installation.ts";
import { remedyFor } from "./problems/obstacles.ts";
import { successionProblem } from "./problems/succession.ts";
import { HELD_BACK, listed, type ProblemView } from "./problems/view.ts";
import { hasReceivedAll } from "./replication.ts";
import type { ClusterState, PhaseOf } from "./state.ts";

export interface MemberOutlook {
  member: MemberName;
  /** `successor`: it would be elected. `candidate`: it could be, and another member comes first. */
  verdict: "primary" | "successor" | "candidate" | "excluded";
  /** Why it cannot be elected, as a stable code; empty if it can. */
  code: string;
  detail: string;
  remedy: string;
}

export interface Outlook {
  /** Who would take over by itself; null if nobody would. */
  successor: MemberName | null;
  /** Why nobody would, as a stable code; empty if somebody would. */
  code: string;
  detail: string;
  remedy: string;
  members: MemberOutlook[];
}

const PUT_ASIDE = "Put aside whose may be lost: `datasource MEMBER shun`.";

type Verdict = Pick<Outlook, "code" | "detail" | "remedy">;
/** The reign whose successor is looked for, and its primary. */
type Fall = Pick<PhaseOf<"vacant">, "epoch" | "deposed">;

/** `problems` are the present ones: they say what ends the state of a member. Spec: STATE-7 */
export function outlookOf(state: ClusterState, problems: readonly ProblemView[]): Outlook {
  const { phase, members } = state.durable;
  const copied = installationProblem(state);
  const unready = copied ?? restorationProblem(state) ?? bootstrapProblem(state);
  if (copied || phase.kind === "founding" || state.durable.restoration?.kind === "reporting") {
    const { code, detail, remedy } = unready ?? { code: "not-founded", detail: "", remedy: "" };
    return { successor: null, code, detail, remedy, members: [] };
  }
  const isOver = phase.kind === "collecting" || phase.kind === "vacant";
  const fall: Fall = isOver ? phase : { epoch: phase.epoch, deposed: phase.primary };
  const search = isOver ? phase : fall;
  const candidates = candidatesNow(state, search, fall);
  const choice = choose(candidates);
  const best = choice.kind === "chosen" ? choice.winner : null;
  const obstacle = isOver ? presentObstacle(state) : obstacleTo(state, fall, candidates);
  return {
    successor: obstacle === null || obstacle.code === HELD_BACK ? (best?.member ?? null) : null,
    ...(obstacle ?? { code: "", detail: `If ${fall.deposed} fails now, ${best?.member} takes over.`, remedy: "" }),
    members: Object.keys(members).map((name): MemberOutlook => {
      if (name === fall.deposed && !isOver) {
        return { member: name, verdict: "primary", code: "", detail: `${name} is the primary.`, remedy: "" };
      }
      const candidate = candidates.find(({ member }) => member === name);
      if (candidate) return best ? electable(candidate, best) : undecided(name);
      return excluded(state, { name, why: ineligible(state, search, name) }, problems);
    }),
  };
}

/**
 * Members report at different moments, while the primary goes on writing. Those that had everything at their last poll
 * therefore count as equally advanced.
 */
function candidatesNow(
  state: ClusterState,
  search: Parameters<typeof eligibleMembers>[1],
  { deposed }: Fall,
): Candidate[] {
  const names = eligibleMembers(state, search).filter((name) => isHeard(state, name) || name === deposed);
  const candidates = candidatesOf(state, names, null);
  const whole = candidates.filter(({ member }) => hasReceivedAll(state, member));
  const furthest = choose(whole);
  if (furthest.kind !== "chosen") return candidates;
  const { position } = furthest.winner;
  return candidates.map((candidate) => (whole.includes(candidate) ? withPosition(candidate, position) : candidate));
}

function withPosition(candidate: Candidate, position: Position): Candidate {
  return { ...candidate, position };
}

/** While there is no primary, the problem of the succession says what it waits for. */
function presentObstacle(state: ClusterState): Verdict | null {
  const problem = successionProblem(state);
  return problem && { code: problem.code, detail: problem.detail, remedy: problem.remedy };
}

/** Why nobody would take over by itself if the primary failed now; null if somebody would. */
function obstacleTo(state: ClusterState, fall: Fall, candidates: readonly Candidate[]): Verdict | null {
  const { deposed } = fall;
  const { policy, settings } = state.durable;
  const nobody = `If ${deposed} fails now, nobody takes over`;
  const choice = choose(candidates);
  if (choice.kind === "none") {
    return { code: "no-candidate", detail: `${nobody}: no other member can.`, remedy: "`why` says what keeps each." };
  }
  if (whyNobodySucceeds(state, "server-died") !== null) {
    const remedy = "Type `set policy automatic`.";
    return { code: "not-automatic", detail: `${nobody} by itself: the policy is ${policy.toUpperCase()}.`, remedy };
  }
  const names = candidates.map(({ member }) => member);
  const unread = [...new Set(missingQuorums(state, names).flatMap(({ missing }) => missing))];
  if (unread.length > 0) {
    const detail = `${nobody} before ${listed(unread)} can be asked for the last acknowledged writes.`;
    return { code: "read-quorum-missing", detail, remedy: `Bring ${listed(unread)} back.` };
  }
  if (choice.kind === "diverged") {
    const detail = `${nobody}: ${listed(choice.members)} hold different transactions.`;
    return { code: "candidates-diverged", detail, remedy: PUT_ASIDE };
  }
  const { member, position } = choice.winner;
  const isBehind = !hasReceivedAll(state, member) && !isProtected(state) && isLossBeyondLimit(beginWork(state), fall);
  if (isBehind) {
    const { bytes, unit = "bytes" } = lossLimitOf(settings, position.engine);
    const detail = `${nobody} by itself: ${member} lacks more of the log than the ${bytes} ${unit} that may be lost.`;
    const remedy = `Find out why ${member} receives the log so late, or raise max_loss_${unit}.`;
    return { code: "loss-exceeds-limit", detail, remedy };
  }
  const heldBackS = heldBackMs(state, { cause: "server-died", byOperator: false }) / 1_000;
  if (heldBackS === 0) return null;
  const detail = `If ${deposed} fails now, ${member} takes over ${heldBackS} s later: primaries have failed too often of late.`;
  return { code: HELD_BACK, detail, remedy: "Find out why they fail: `events`, and the logs of their servers." };
}

function electable(candidate: Candidate, winner: Candidate): MemberOutlook {
  const { member } = candidate;
  if (member === winner.member) {
    return { member, verdict: "successor", code: "", detail: `${member} is the first to take over.`, remedy: "" };
  }
  const detail = `${member} can take over. ${winner.member} comes first: ${reasonFor(winner, candidate)}.`;
  return { member, verdict: "candidate", code: "", detail, remedy: "" };
}

function undecided(member: MemberName): MemberOutlook {
  const detail = `${member} cannot take over by itself: others hold different transactions.`;
  return { member, verdict: "excluded", code: "candidates-diverged", detail, remedy: PUT_ASIDE };
}

function reasonFor(winner: Candidate, other: Candidate): string {
  switch (advantageOf(winner, other)) {
    case "log":
      return "it has more of the log";
    case "has-failed":
      return `the last promotion of ${other.member} failed`;
    case "preferred":
      return "it was the primary last";
    case "late":
      return `${other.member} has more to apply before it can open`;
    case "priority":
      return `its priority is ${winner.priority}, that of ${other.member} ${other.priority}`;
    case "name":
      return "both are equal, and its name comes first";
  }
}

/** The problem of the member says more than the election's reason, which may only follow from it. */
function excluded(
  state: ClusterState,
  { name, why }: { name: MemberName; why: ReturnType<typeof ineligible> },
  problems: readonly ProblemView[],
): MemberOutlook {
  const about = { member: name, verdict: "excluded" } as const;
  const problem = problems.find(({ member }) => member === name);
  const cannot = `${name} cannot take over`;
  if (why === null && isHeard(state, name))
    return { ...about, code: "behind", detail: `${cannot}: others have more.`, remedy: "" };
  const code = why ?? "silent";
  const { phase } = state.durable;
  const lacksPrimary = phase.kind === "vacant" && phase.deposed !== name;
  const isOwnChoice = why === null || why === "never-primary" || problem === undefined;
  return {
    ...about,
    code,
    detail: isOwnChoice ? `${cannot}: ${ineligibleText(code)}.` : `${cannot}. ${problem.detail}`,
    remedy: why !== "never-primary" && problem ? problem.remedy : remedyFor(code, name, lacksPrimary),
  };
}
