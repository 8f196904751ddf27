/**
 * Turns the list of current problems into the alert events `problem-raised` and `problem-resolved`. A problem is raised
 * once it has lasted long enough. Problems with the same cause share an entry, so that only one of them is raised at a
 * time. No decision about the cluster depends on this. Spec: PROBLEM-1, PROBLEM-2
 */
import { hasTrait } from "../../../domain/problems/meanings.ts";
import type { HostName, MemberName } from "../../../domain/names.ts";
import { FAILOVER_FORECASTS } from "../../../domain/problems/dataservice.ts";
import { isOutage, type Problem, SEVERITIES, type Severity } from "../../../domain/problems/declare.ts";
import { isReporting, activePrimary } from "../members/datasources.ts";
import { recentMs } from "../members/replication.ts";
import type { ClusterState } from "../state/state.ts";
import { installationProblem, isolationProblem } from "./dataservice.ts";
import { asIfManaged } from "../members/watched.ts";

/**
 * How long a problem must last to be raised. A normal failover, switch or server restart takes less, and so raises no
 * alert.
 */
const RAISE_AFTER_MS: Record<Severity, number> = { critical: 15_000, warning: 30_000, info: 30_000 };
/** A member that is being recovered gets more time, because the recovery has events of its own. Spec: PROBLEM-1 */
const RAISE_IN_RECOVERY_AFTER_MS = 600_000;
const RESOLVE_AFTER_MS = 5_000;
/** The problems are reviewed at least this often while members poll, and by the alarm once they are silent. */
export const REVIEW_EVERY_MS = 10_000;
/**
 * At most this much of the time between two reviews counts. In a longer pause the coordinator was down, and observed
 * nothing. Spec: PROBLEM-1
 */
const MAX_COUNTED_MS = REVIEW_EVERY_MS + 2_000;

/** All problems that keep clients from writing share this `cause`. */
export const OUTAGE = "outage";

interface RaisedProblem extends Pick<Problem, "code" | "member" | "severity" | "detail"> {
  /**
   * Groups the problems that can replace each other, such as the different ways in which one member is out of service.
   */
  cause: string;
}

export type ProblemEvent =
  | (RaisedProblem & { kind: "problem-raised"; remedy: string })
  /**
   * With `replacedBy`, nothing has improved: a problem with that code and the same cause is raised next. `isRecovered`
   * means that a recovery has ended the problem.
   */
  | (RaisedProblem & { kind: "problem-resolved"; replacedBy?: string; isRecovered?: true });

interface RaiseDetails {
  version: string;
  epoch: number;
  /**
   * Only the member's own agent can tell whether the problem continues, so it is not resolved while that agent is
   * silent.
   */
  isReported: boolean;
  /** The hosts whose checks have found the problem. */
  checked?: readonly HostName[];
}

/** Problems that may still exist although the list does not show them. They must not be resolved. */
export interface UnlistedProblems {
  /** Problems that were found, but are left out because another problem covers them or they are not confirmed yet. */
  problems: readonly Problem[];
  /** The hosts for which no check result is known. */
  unchecked: readonly HostName[];
}

interface CauseEntry {
  /** The problem that is currently raised for this cause. Null while none has lasted long enough. */
  raised: (RaisedProblem & RaiseDetails) | null;
  /** How long a problem has been waiting to be raised; null if none is. */
  waitingMs: number | null;
  /** How long the cause has been absent, or null while it is present. */
  goneMs: number | null;
  /** Its member was being recovered when the problem was last seen. */
  isRecovered?: true;
}

/**
 * The raised and waiting problems, by cause. This is stored, so that another instance of the coordinator neither
 * repeats nor forgets a problem.
 */
export interface RaisedProblems {
  reviewedWallMs: number;
  entries: Record<string, CauseEntry>;
}

export const NONE_RAISED: RaisedProblems = { reviewedWallMs: 0, entries: {} };

function computeCause(problem: Problem): string {
  const { code, member, facts } = problem;
  if (isOutage(problem)) return OUTAGE;
  // All reasons why a failover would be blocked share one cause, because only the first of them is known at any time. A
  // policy other than AUTOMATIC is the exception, and is a cause of its own.
  if (Object.hasOwn(FAILOVER_FORECASTS, code) && code !== "not-automatic") return "takeover";
  if (member !== null && hasTrait(problem, "out-of-service")) return `member/${member}`;
  const subject = facts["check"] ?? member ?? facts["host"];
  return typeof subject === "string" ? `${code}/${subject}` : code;
}

/** Whether this problem, or another with the same cause, is raised. */
export function isRaised({ entries }: RaisedProblems, problem: Problem): boolean {
  return Boolean(entries[computeCause(problem)]?.raised);
}

/** Returns a key that changes when a problem must be raised again. Each further loss of writes changes it. */
function computeVersion({ code, member, severity, facts: { losses } }: Problem): string {
  return [code, member, severity, Array.isArray(losses) ? losses.length : 0].join();
}

const rank = ({ severity }: Pick<Problem, "severity">): number => SEVERITIES.indexOf(severity);

interface Review {
  state: ClusterState;
  elapsedMs: number;
  unlisted: UnlistedProblems;
  events: ProblemEvent[];
}

/**
 * Compares the current problems with those raised before, and returns the new record and the events to send. `problems`
 * are those of `state`, the most urgent first. The waiting time counts for the cause. If another problem of a raised
 * cause lasts as long, it replaces the first, except during the member's recovery. Spec: PROBLEM-1
 */
export function reviewProblems(
  before: RaisedProblems,
  state: ClusterState,
  problems: readonly Problem[],
  unlisted: UnlistedProblems = { problems: [], unchecked: [] },
): { raised: RaisedProblems; events: ProblemEvent[] } {
  const { wallMs } = state.live;
  const elapsedMs = Math.min(Math.max(0, wallMs - before.reviewedWallMs), MAX_COUNTED_MS);
  const review: Review = { state, elapsedMs, unlisted, events: [] };
  const entries: RaisedProblems["entries"] = {};
  for (const cause of new Set([...Object.keys(before.entries), ...problems.map(computeCause)])) {
    const present = problems.filter((problem) => computeCause(problem) === cause).toSorted((a, b) => rank(a) - rank(b));
    const known = withoutEndedOutage(review, before.entries[cause] ?? { raised: null, waitingMs: null, goneMs: null });
    const entry = present[0] ? reviewPresent(review, known, present[0], present) : reviewAbsent(review, known, cause);
    if (entry && (entry.raised !== null || entry.waitingMs !== null)) entries[cause] = entry;
  }
  return { raised: { reviewedWallMs: wallMs, entries }, events: review.events };
}

/** Whether `no-member-heard` is raised and still holds. Reviews can then find nothing new until a request arrives. */
export function isSilenceRaised({ entries }: RaisedProblems, state: ClusterState): boolean {
  return entries[OUTAGE]?.raised?.code === "no-member-heard" && isolationProblem(state) !== null;
}

function openedEpoch({ durable }: ClusterState): number {
  return durable.reigns.findLast(({ opened }) => opened)?.epoch ?? 0;
}

/** Resolves an outage as soon as a new primary has opened. If clients cannot write after that, it is a new outage. */
function withoutEndedOutage(review: Review, entry: CauseEntry): CauseEntry {
  const { raised } = entry;
  if (raised?.cause !== OUTAGE || raised.epoch === openedEpoch(review.state)) return entry;
  resolve(review, raised);
  return { raised: null, waitingMs: null, goneMs: null };
}

function reviewPresent(review: Review, entry: CauseEntry, worst: Problem, all: readonly Problem[]): CauseEntry {
  const { raised } = entry;
  const isKnown = all.some((each) => computeVersion(each) === raised?.version && each.severity === worst.severity);
  const isRecovered = isBeingRecovered(review.state, worst);
  if (isKnown || (raised && isRecovered))
    return { raised, waitingMs: null, goneMs: null, ...(isRecovered && { isRecovered }) };
  const waitingMs = entry.waitingMs === null ? 0 : entry.waitingMs + review.elapsedMs;
  const afterMs =
    isRecovered && worst.severity !== "info" ? RAISE_IN_RECOVERY_AFTER_MS : RAISE_AFTER_MS[worst.severity];
  if (waitingMs < afterMs || isJustReachableAgain(review.state)) return { raised, waitingMs, goneMs: null };
  if (raised) resolve(review, raised, rank(worst) <= rank(raised) ? { replacedBy: worst.code } : {});
  const { code, member, severity, detail, remedy, facts } = worst;
  const problem = { code, member, severity, detail, cause: computeCause(worst) };
  review.events.push({ kind: "problem-raised", ...problem, remedy });
  const checked = code === "host-check" || code === "check-timed-out" ? all.flatMap(listHosts) : null;
  const details: RaiseDetails = {
    version: computeVersion(worst),
    epoch: openedEpoch(review.state),
    isReported: "advice" in facts || hasTrait({ code }, "measured"),
    ...(checked && { checked }),
  };
  return { raised: { ...problem, ...details }, waitingMs: null, goneMs: null };
}

/**
 * Whether the coordinator has only just become reachable again. No problem is raised then: one member polls first, and
 * the others would wrongly seem to be missing. Spec: PROBLEM-1
 */
function isJustReachableAgain(state: ClusterState): boolean {
  return state.live.unheardUntil !== undefined && state.live.at - state.live.unheardUntil < recentMs(state);
}

function listHosts({ facts: { hosts } }: Problem): readonly HostName[] {
  return typeof hosts === "object" ? (hosts ?? []) : [];
}

/**
 * Whether this is a problem of a member that is being recovered. A recovery stops and starts the server, and takes the
 * member through several states. Those should not each raise an alert.
 */
function isBeingRecovered({ durable: { plan } }: ClusterState, problem: Problem): boolean {
  const isPlanned = plan?.kind === "recover" && plan.member === problem.member && !plan.restart;
  return computeCause(problem).startsWith("member/") && (isPlanned || problem.code === "provisioning");
}

function reviewAbsent(review: Review, entry: CauseEntry, cause: string): CauseEntry | null {
  const { state, elapsedMs } = review;
  const { raised } = entry;
  if (isHidden(state, cause, raised?.isReported === true ? raised.member : null)) return { ...entry, goneMs: null };
  if (raised === null) return null;
  if (mayStillExist(review.unlisted, raised)) return { ...entry, waitingMs: null, goneMs: null };
  // A new instance of the coordinator resolves nothing at first. It needs this long to detect slow problems again, such
  // as a silent member.
  const isTooEarly = state.live.at < state.durable.settings.silentMs + recentMs(state);
  const goneMs = isTooEarly ? null : entry.goneMs === null ? 0 : entry.goneMs + elapsedMs;
  if (goneMs === null || goneMs < RESOLVE_AFTER_MS) return { ...entry, waitingMs: null, goneMs };
  resolve(review, raised, entry.isRecovered ? { isRecovered: true } : {});
  return null;
}

function mayStillExist(
  { problems, unchecked }: UnlistedProblems,
  { cause, checked = [] }: RaisedProblem & RaiseDetails,
): boolean {
  return (
    problems.some((problem) => computeCause(problem) === cause) || checked.some((host) => unchecked.includes(host))
  );
}

/**
 * Whether problems of this cause cannot be detected now, so that their absence from the list proves nothing. `reporter`
 * is the member whose agent had reported the problem, if any. Spec: PROBLEM-2
 */
function isHidden(state: ClusterState, cause: string, reporter: MemberName | null): boolean {
  if (installationProblem(state) ?? isolationProblem(state)) return true;
  if (reporter !== null && Object.hasOwn(state.durable.members, reporter) && !isReporting(state, reporter)) return true;
  const primary = activePrimary(asIfManaged(state));
  if (primary !== null && isReporting(state, primary)) return false;
  // No primary is reporting, and most problems cannot be detected without one. Lost writes can, so their problem leaves
  // the list only when it has really ended.
  return (
    cause === OUTAGE ||
    ((state.durable.phase.kind !== "founding" || !!state.durable.watch?.primary) && !cause.startsWith("writes-lost"))
  );
}

function resolve({ events }: Review, { code, member, severity, detail, cause }: RaisedProblem, extra = {}): void {
  events.push({ kind: "problem-resolved", code, member, severity, detail, cause, ...extra });
}
