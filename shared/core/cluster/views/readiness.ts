/**
 * The view behind `validate`: whether a failover would succeed now, everything that would stop or hurt it, and what it
 * would do.
 */
import { meaningOf } from "../../../domain/problems/meanings.ts";
import { describeStandby } from "../coordinators/standby.ts";
import { type Outlook, computeOutlook } from "../problems/outlook.ts";
import { listProblems } from "../problems/problems.ts";
import { listForecasts } from "../problems/forecasts.ts";
import { type CheckedProblem, buildCheckedView, type CheckedView } from "../problems/host-checks.ts";
import type { FailedRecovery } from "../problems/member.ts";
import { isBriefPromise, listRisks } from "../problems/risks.ts";
import type { ClusterState } from "../state/state.ts";
import type { Problem } from "../../../domain/problems/declare.ts";
import type { BackupSummary } from "../../../domain/backup.ts";
import { backupSummary } from "../problems/backups.ts";
import { type CoordinatorSite, evaluatePlacement } from "../problems/sites.ts";
import { differenceProblems, isProfilePending } from "../problems/differences.ts";
import { withWatchedRemedy } from "../problems/watched.ts";
import { asIfManaged, isWatched } from "../members/watched.ts";
import { adoptionBlockers, unseenManagers } from "../watch/blockers.ts";

export interface ReadinessView extends Omit<Outlook, "obstacle">, Omit<CheckedView, "failures"> {
  dataservice: string;
  /** Whether `findings` is empty, so that `validate` succeeds. */
  ready: boolean;
  /** The dataservice is only watched. The outlook then describes what would hold after `adopt`. */
  isWatched?: true;
  /** The address of the standby coordinator, if there is one. */
  standby?: string;
  backups?: BackupSummary;
  /**
   * Everything that makes `validate` fail: the current problems and risks, the most urgent first, and the failures of
   * the hosts' checks.
   */
  findings: CheckedProblem[];
}

/**
 * Whether a problem makes `validate` fail. The others are only warnings. Lost writes make it fail only if an automatic
 * rebuild has saved them, because such losses count towards the limit on automatic rebuilds.
 */
function hurtsFailover({ code, facts }: Problem): boolean {
  return meaningOf(code).validate === "fails" || (code === "writes-lost" && facts["isHeld"] === true);
}

/** Builds the result of `validate`. `failures` are the last failed recoveries, newest first. */
export function evaluateReadiness(
  state: ClusterState,
  failures: readonly FailedRecovery[] = [],
  coordinatorSite: CoordinatorSite = null,
): ReadinessView {
  const listed = listProblems(state, failures);
  const view = buildReadiness(asIfManaged(state), listed, coordinatorSite);
  return isWatched(state) ? beforeAdoption(state, view) : view;
}

/**
 * Adjusts the result for a watched dataservice. It is ready when `adopt` would be accepted, and a failover would then
 * succeed. `ls` does not list what only `adopt` lacks. Spec: TRIAL-2
 */
function beforeAdoption(state: ClusterState, view: ReadinessView): ReadinessView {
  const isNew = ({ code, member }: Problem) =>
    !view.findings.some((each) => each.code === code && each.member === member);
  const blockers = adoptionBlockers(state).filter(isNew);
  const findings = [...view.findings.map(withWatchedRemedy), ...blockers];
  const warnings = [...unseenManagers(state), ...view.warnings.map(withWatchedRemedy)];
  const outlook =
    view.members.length === 0
      ? { code: "only-watched", detail: "No primary is seen, and Interrex only watches.", remedy: "" }
      : {
          detail: `Interrex only watches, and would do nothing. After \`adopt\`: ${view.detail}`,
          remedy: "",
          members: view.members.map((each) => Object.assign(each, { remedy: "" })),
        };
  return { ...view, ...outlook, ready: findings.length === 0, findings, warnings, isWatched: true };
}

function buildReadiness(state: ClusterState, listed: Problem[], coordinatorSite: CoordinatorSite): ReadinessView {
  const problems = listed.filter(hurtsFailover);
  const { obstacle: _, ...outlook } = computeOutlook(state, problems);
  const forecasts = listForecasts(state).filter((forecast) => !problems.some(({ code }) => code === forecast.code));
  const risks = listRisks(state);
  const brief = risks.filter((risk) => isBriefPromise(state, risk));
  const known = [...problems, ...forecasts, ...risks.filter((risk) => !brief.includes(risk))];
  const harmless = [...listed.filter((problem) => !hurtsFailover(problem)), ...brief];
  const differing = differenceProblems(state);
  const reported = [...known, ...harmless, ...differing.failures];
  const { failures: failed, ...checked } = buildCheckedView(state, state.live.checks, reported);
  const placement = evaluatePlacement(state, coordinatorSite);
  const findings = [...known, ...placement.findings, ...differing.failures, ...failed];
  const standby = describeStandby(state);
  return {
    dataservice: state.durable.dataservice,
    ready: findings.length === 0,
    ...outlook,
    findings,
    ...checked,
    // Show a host's check as pending until its agent has also reported the server's configuration (its profile).
    checks: checked.checks.map((check) =>
      isProfilePending(state, check.host) ? { host: check.host, ageMs: null, isPending: true } : check,
    ),
    warnings: [...placement.warnings, ...harmless, ...differing.warnings, ...checked.warnings],
    ...backupSummary(state),
    ...(standby && { standby: standby.url }),
  };
}
