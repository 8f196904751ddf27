/**
 * Builds the one list of problems that the console, the status page, the metrics and the webhooks show: first what is
 * wrong now, then what would stop or hurt a failover. Spec: PROBLEM-5
 */
import { isOutage, type Problem } from "../../../domain/problems/declare.ts";
import { listProblems } from "./problems.ts";
import { installationProblem, isolationProblem } from "./dataservice.ts";
import { listForecasts, isRiskExplained, isCausedBySettings } from "./forecasts.ts";
import { isCheckUnknown, type CheckedProblem, buildCheckedView, keepConfirmedResults } from "./host-checks.ts";
import { type FailedRecovery, lostWritesProblem } from "./member.ts";
import { isRaised, NONE_RAISED, type RaisedProblems, type UnlistedProblems } from "./raised.ts";
import { listRisks } from "./risks.ts";
import { type CoordinatorSite, evaluatePlacement } from "./sites.ts";
import type { ClusterState } from "../state/state.ts";
import { differenceProblems } from "./differences.ts";
import { withWatchedRemedy } from "./watched.ts";
import { asIfManaged, isWatched } from "../members/watched.ts";

/** What the coordinator knows outside its state machine. */
export interface ProblemContext {
  coordinatorSite: CoordinatorSite;
  raised: RaisedProblems;
  /** When the lost writes of a member were made, by the records of incidents. */
  describeLossWindows?: (member: string) => string[];
}

export const NO_PROBLEM_CONTEXT: ProblemContext = { coordinatorSite: null, raised: NONE_RAISED };

export interface ProblemList {
  /** The problems that are shown, the most urgent first. */
  listed: Problem[];
  /** The same as `listed`, plus the risks that have not lasted long enough to be shown. */
  found: Problem[];
  unlisted: UnlistedProblems;
}

export function buildProblemList(
  stored: ClusterState,
  failures: readonly FailedRecovery[],
  { coordinatorSite, raised, describeLossWindows }: ProblemContext,
): ProblemList {
  const { checks } = stored.live;
  const present = listProblems(stored, failures).map((problem) => {
    const record = problem.code === "writes-lost" ? stored.durable.members[problem.member ?? ""] : undefined;
    return (record && lostWritesProblem(stored, record, describeLossWindows?.(record.name))) ?? problem;
  });
  if (installationProblem(stored) ?? isolationProblem(stored))
    return { listed: present, found: present, unlisted: { problems: [], unchecked: [] } };
  const state = asIfManaged(stored);
  const predicted = [
    ...listForecasts(state),
    ...listRisks(state),
    ...evaluatePlacement(state, coordinatorSite).findings,
  ];
  const risks = isWatched(stored) ? predicted.map(withWatchedRemedy) : predicted;
  const unexplained = present.some(isOutage) ? [] : risks.filter((risk) => !isRiskExplained(state, risk, present));
  const differing = differenceProblems(state).failures;
  const failed = buildCheckedView(state, keepConfirmedResults(checks), [
    ...present,
    ...risks,
    ...differing,
  ]).failures.map(withoutCheck);
  // Risks that come from measurements appear briefly with every switch, restart and burst of writes. So they are listed
  // only once they have lasted long enough to raise an alert (problems/raised.ts).
  const lasting = unexplained.filter((risk) => isCausedBySettings(state, risk) || isRaised(raised, risk));
  return {
    listed: [...present, ...lasting, ...differing, ...failed],
    found: [...present, ...unexplained, ...differing, ...failed],
    unlisted: {
      problems: [...risks, ...buildCheckedView(state, checks, []).failures],
      unchecked: Object.keys(state.durable.identities).filter((host) => isCheckUnknown(state, host)),
    },
  };
}

function withoutCheck(checked: CheckedProblem): Problem {
  const { check: _, ...problem } = checked;
  return problem;
}
