/** Turns the results of the hosts' own checks into problems, and reports checks that are old or missing. */
import { formatDuration } from "../../../domain/durations.ts";
import { CHECK_TIMEOUT_MS, type HostCheck, type HostChecks } from "../../../domain/host-check.ts";
import type { HostName } from "../../../domain/names.ts";
import { isReporting } from "../members/datasources.ts";
import { computeCheckBasis, CHECK_EVERY_MS, isTooBusyForCheck } from "../jobs/checks.ts";
import type { ClusterState } from "../state/state.ts";
import { type Problem, joinWithAnd, buildProblem } from "../../../domain/problems/declare.ts";
import { FAILOVER_RISKS, type StaleCheckFacts } from "../../../domain/problems/dataservice.ts";
import type { CheckResult } from "../../../domain/messages.ts";

export interface CheckedProblem extends Problem {
  /** The name of the line in `rex agent --check` that this problem comes from, if any. */
  check?: string;
}

export interface CheckedView {
  failures: CheckedProblem[];
  warnings: CheckedProblem[];
  /**
   * `ageMs` counts from the start of the host's last check. `isPending` means that a check that an operator has
   * requested is still to come.
   */
  checks: { host: HostName; ageMs: number | null; isPending: boolean }[];
}

type HostCheckResult = CheckResult & { host: HostName };

/**
 * Builds the failures and warnings from the results of the hosts' checks. Results that `problems` already reports are
 * left out. Spec: VALIDATE-2
 */
export function buildCheckedView(state: ClusterState, checks: HostChecks, problems: readonly Problem[]): CheckedView {
  const hosts = Object.keys(state.durable.identities);
  const all = hosts.flatMap((host) => (checks[host]?.last?.results ?? []).map((result) => withHost(host, result)));
  const unreported = all.filter((result) => !isAlreadyReported(result, hosts, problems, all));
  const gaps = hosts.flatMap((host) => findCheckGap(state, host, checks[host]));
  const atLevel = (level: HostCheckResult["level"]): CheckedProblem[] => [
    ...mergeFindings(unreported.filter((result) => result.level === level).map(toFinding)),
    ...mergeFindings(gaps.filter((gap) => gap.level === level)),
  ];
  return {
    failures: atLevel("fail"),
    warnings: atLevel("warning"),
    checks: hosts.map((host) => {
      const { last = null, isRequested = false, running = null } = checks[host] ?? {};
      const canRunCheck = isReporting(state, host) && !isTooBusyForCheck(state, host);
      const isPending = canRunCheck && (isRequested || running?.isRequested === true);
      return { host, ageMs: last && state.live.at - last.at, isPending };
    }),
  };
}

/**
 * Keeps only the failures that a host's last two checks have both found. A single check may have hit a transient fault.
 * A check that has timed out twice counts too. Warnings, and the age of a check, are shown only by `validate`.
 * Spec: PROBLEM-5
 */
export function keepConfirmedResults(checks: HostChecks): HostChecks {
  const confirmed = ({ last, timeouts, ...check }: HostCheck): HostCheck => ({
    ...check,
    timeouts,
    last: last && { ...last, results: last.confirmed },
    timedOutAt: timeouts > 1 ? check.timedOutAt : null,
  });
  return Object.fromEntries(Object.entries(checks).map(([host, check]) => [host, confirmed(check)]));
}

/**
 * Whether the result of a host's check is unknown, because its agent is not reporting or has not finished a check yet.
 */
export function isCheckUnknown(state: ClusterState, host: HostName): boolean {
  if (!Object.hasOwn(state.durable.identities, host)) return false;
  return !isReporting(state, host) || !state.live.checks[host]?.last;
}

/** A problem from one host's check: a failed requirement, or a check that is missing or old. */
interface HostFinding extends CheckedProblem {
  host: HostName;
  level: HostCheckResult["level"];
}

function withHost(host: HostName, result: CheckResult): HostCheckResult {
  return { ...result, host };
}

function toFinding({ host, code, name, level, found, remedy }: HostCheckResult): HostFinding {
  const facts = { requirement: code, check: name, found, advice: remedy };
  return { host, level, check: name, ...buildProblem(FAILOVER_RISKS, "host-check", facts) };
}

/** Merges problems that have the same text on several hosts into one. */
function mergeFindings(findings: readonly HostFinding[]): CheckedProblem[] {
  const groups = new Map<string, { line: HostFinding; hosts: HostName[] }>();
  for (const finding of findings) {
    const key = JSON.stringify([finding.detail, finding.remedy]);
    groups.set(key, { line: finding, hosts: [...(groups.get(key)?.hosts ?? []), finding.host] });
  }
  return Array.from(groups.values(), ({ line, hosts }) => {
    const { host, level: _, detail, ...rest } = line;
    const facts = { ...rest.facts, hosts };
    return { ...rest, member: hosts.length === 1 ? host : null, detail: `${joinWithAnd(hosts)}: ${detail}`, facts };
  });
}

/**
 * Reports why a host's check is missing or old. This is only a warning, unless the check has timed out: then `validate`
 * fails. Spec: VALIDATE-2
 */
function findCheckGap(state: ClusterState, host: HostName, check: HostCheck | undefined): HostFinding[] {
  const last = check?.last ?? null;
  const age = last && formatDuration(state.live.at - last.at);
  const gap = (why: StaleCheckFacts["why"]): HostFinding[] => [
    { host, level: "warning", ...buildProblem(FAILOVER_RISKS, last ? "check-old" : "check-missing", { age, why }) },
  ];
  if (!isReporting(state, host)) return gap("silent");
  if (check !== undefined && check.timedOutAt !== null) {
    const facts = { age, why: "due", timeoutS: CHECK_TIMEOUT_MS / 1_000 } as const;
    return [{ host, level: "fail", ...buildProblem(FAILOVER_RISKS, "check-timed-out", facts) }];
  }
  if (isTooBusyForCheck(state, host)) return gap("busy");
  if (last && last.basis !== computeCheckBasis(state, host)) return gap("changed");
  return !last || state.live.at - last.at > 2 * CHECK_EVERY_MS ? gap("due") : [];
}

/**
 * Whether a result is reported already: as a problem, or as the same failure on the member at the other end of the
 * connection.
 */
function isAlreadyReported(
  result: HostCheckResult,
  hosts: HostName[],
  problems: readonly Problem[],
  all: readonly HostCheckResult[],
): boolean {
  const { host, subject = host, code, sameAs = [] } = result;
  const member = hosts.includes(subject) ? subject : host;
  return (
    problems.some((each) => each.member === member && (each.code === code || sameAs.includes(each.code))) ||
    all.some(
      (each) => each.level === "fail" && each.host === subject && each.subject === host && sameAs.includes(each.code),
    )
  );
}
