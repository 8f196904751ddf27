/** Turns the results of the hosts' own checks into problems, and reports checks that are old or missing. */
import { formatDurationInWholeUnits } from "../../../domain/durations.ts";
import { CHECK_TIMEOUT_MS, type CheckResult, type HostCheck, type HostChecks } from "../../../domain/host-check.ts";
import type { HostName } from "../../../domain/names.ts";
import { isHeard } from "../datasources.ts";
import { basisOf, canCheck, CHECK_EVERY_MS, isBusy } from "../jobs/checks.ts";
import type { ClusterState } from "../state.ts";
import { type Problem, listed, problemOf } from "../../../domain/problems/declare.ts";
import { RISKS, type Gap } from "../../../domain/problems/dataservice.ts";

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

type Result = CheckResult & { host: HostName };

/**
 * Builds the failures and warnings of the checks. Findings that are among `problems` already are left out.
 * Spec: VALIDATE-2
 */
export function checkedOf(state: ClusterState, checks: HostChecks, problems: readonly Problem[]): CheckedView {
  const hosts = Object.keys(state.durable.identities);
  const all = hosts.flatMap((host) => (checks[host]?.last?.results ?? []).map((result) => onHost(host, result)));
  const news = all.filter((result) => !isKnown(result, hosts, problems, all));
  const gaps = hosts.flatMap((host) => gapOf(state, host, checks[host]));
  const ofLevel = (level: Result["level"]): CheckedProblem[] => [
    ...merged(news.filter((result) => result.level === level).map(lineOf)),
    ...merged(gaps.filter((gap) => gap.level === level)),
  ];
  return {
    failures: ofLevel("fail"),
    warnings: ofLevel("warning"),
    checks: hosts.map((host) => {
      const { last = null, isRequested = false, running = null } = checks[host] ?? {};
      const isServed = isHeard(state, host) && canCheck(state, host) && !isBusy(state, host);
      const isPending = isServed && (isRequested || running?.isRequested === true);
      return { host, ageMs: last && state.live.at - last.at, isPending };
    }),
  };
}

/** Keeps only the findings of two checks in a row. A single check may have hit a transient fault. Spec: PROBLEM-5 */
export function confirmedIn(checks: HostChecks): HostChecks {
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
export function awaitsCheck(state: ClusterState, host: HostName): boolean {
  if (!Object.hasOwn(state.durable.identities, host)) return false;
  return !isHeard(state, host) || (canCheck(state, host) && !state.live.checks[host]?.last);
}

/** A finding about one host. */
interface Line extends CheckedProblem {
  host: HostName;
  level: Result["level"];
}

function onHost(host: HostName, result: CheckResult): Result {
  return { ...result, host };
}

function lineOf({ host, code, name, level, found, remedy }: Result): Line {
  const facts = { requirement: code, check: name, found, advice: remedy };
  return { host, level, check: name, ...problemOf(RISKS, "host-check", facts) };
}

/** Merges identical findings of several hosts into one problem. */
function merged(lines: readonly Line[]): CheckedProblem[] {
  const groups = new Map<string, { line: Line; hosts: HostName[] }>();
  for (const line of lines) {
    const key = JSON.stringify([line.detail, line.remedy]);
    groups.set(key, { line, hosts: [...(groups.get(key)?.hosts ?? []), line.host] });
  }
  return Array.from(groups.values(), ({ line, hosts }) => {
    const { host, level: _, detail, ...rest } = line;
    const facts = { ...rest.facts, hosts };
    return { ...rest, member: hosts.length === 1 ? host : null, detail: `${listed(hosts)}: ${detail}`, facts };
  });
}

/**
 * Reports why a host's check is missing or old. This is only a warning, unless the check has timed out: then `validate`
 * fails.
 */
function gapOf(state: ClusterState, host: HostName, check: HostCheck | undefined): Line[] {
  const last = check?.last ?? null;
  const age = last && formatDurationInWholeUnits(state.live.at - last.at);
  const gap = (
    why: Gap["why"],
    code: "check-missing" | "check-old" | "check-unsupported" = last ? "check-old" : "check-missing",
  ): Line[] => [{ host, level: "warning", ...problemOf(RISKS, code, { age, why }) }];
  if (!isHeard(state, host)) return gap("silent");
  if (!canCheck(state, host)) return gap("due", "check-unsupported");
  if (check !== undefined && check.timedOutAt !== null) {
    const facts = { age, why: "due", timeoutS: CHECK_TIMEOUT_MS / 1_000 } as const;
    return [{ host, level: "fail", ...problemOf(RISKS, "check-timed-out", facts) }];
  }
  if (isBusy(state, host)) return gap("busy");
  if (last && last.basis !== basisOf(state, host)) return gap("changed");
  return !last || state.live.at - last.at > 2 * CHECK_EVERY_MS ? gap("due") : [];
}

/**
 * Whether a result is reported already: as a problem, or as the same failure on the member at the other end of the
 * connection.
 */
function isKnown(result: Result, hosts: HostName[], problems: readonly Problem[], all: readonly Result[]): boolean {
  const { host, subject = host, code, sameAs = [] } = result;
  const member = hosts.includes(subject) ? subject : host;
  return (
    problems.some((each) => each.member === member && (each.code === code || sameAs.includes(each.code))) ||
    all.some(
      (each) => each.level === "fail" && each.host === subject && each.subject === host && sameAs.includes(each.code),
    )
  );
}
