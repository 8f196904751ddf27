/**
 * Builds the one list of problems that the console, the status page, the metrics and the webhooks show: first what is
 * wrong now, then what would stop or hurt a failover. Spec: PROBLEM-5
 */
import { isOutage, type Problem } from "../../domain/problems/declare.ts";
import { problemsOf } from "./problems.ts";
import { installationProblem, isolationProblem } from "./problems/dataservice.ts";
import { forecastsOf, isExplained, isOfConfiguration } from "./problems/forecasts.ts";
import { awaitsCheck, type CheckedProblem, checkedOf, confirmedIn } from "./problems/host-checks.ts";
import type { FailedRecovery } from "./problems/member.ts";
import { isRaised, NONE_RAISED, type Raised, type Unlisted } from "./problems/raised.ts";
import { risksOf } from "./problems/risks.ts";
import { type CoordinatorSite, placementOf } from "./problems/sites.ts";
import type { ClusterState } from "./state.ts";
import { differenceProblems } from "./problems/differences.ts";
import { forOwner } from "./problems/watched.ts";
import { asIfManaged, isWatched } from "./watch/observed.ts";

/** What the coordinator knows outside its state machine. */
export interface Beside {
  coordinatorSite: CoordinatorSite;
  raised: Raised;
}

export const NOTHING_BESIDE: Beside = { coordinatorSite: null, raised: NONE_RAISED };

export interface ProblemList {
  /** The problems that are shown, the most urgent first. */
  listed: Problem[];
  /** The same as `listed`, plus the risks that have not lasted long enough to be shown. */
  found: Problem[];
  unlisted: Unlisted;
}

export function problemListOf(
  stored: ClusterState,
  failures: readonly FailedRecovery[],
  { coordinatorSite, raised }: Beside,
): ProblemList {
  const { checks } = stored.live;
  const present = problemsOf(stored, failures);
  if (installationProblem(stored) ?? isolationProblem(stored))
    return { listed: present, found: present, unlisted: { problems: [], unchecked: [] } };
  const state = asIfManaged(stored);
  const foreseen = [...forecastsOf(state), ...risksOf(state), ...placementOf(state, coordinatorSite).findings];
  const risks = isWatched(stored) ? foreseen.map(forOwner) : foreseen;
  const news = present.some(isOutage) ? [] : risks.filter((risk) => !isExplained(state, risk, present));
  const differing = differenceProblems(state).failures;
  const failed = checkedOf(state, confirmedIn(checks), [...present, ...risks, ...differing]).failures.map(withoutCheck);
  // Measured risks come and go with every switch, restart and burst of writes, so they are listed only once they are
  // raised.
  const lasting = news.filter((risk) => isOfConfiguration(state, risk) || isRaised(raised, risk));
  return {
    listed: [...present, ...lasting, ...differing, ...failed],
    found: [...present, ...news, ...differing, ...failed],
    unlisted: {
      problems: [...risks, ...checkedOf(state, checks, []).failures],
      unchecked: Object.keys(state.durable.identities).filter((host) => awaitsCheck(state, host)),
    },
  };
}

function withoutCheck(checked: CheckedProblem): Problem {
  const { check: _, ...problem } = checked;
  return problem;
}
