/**
 * Schedules the automatic runs of `rex agent --check` on each host, and keeps their last results. The results are for
 * people to read. No safety decision depends on them, so they are not stored, and a restarted coordinator asks again.
 * Times are on the coordinator's clock (`live.at`).
 *
 * After such a restart, failed checks are missing from the list of problems for two minutes. Spec: PROBLEM-5
 */
import { CHECK_TIMEOUT_MS, type HostCheck, type HostChecks } from "../../../domain/host-check.ts";
import type { HostName } from "../../../domain/names.ts";
import type { StepContext } from "../state/context.ts";
import { isReporting, isReignChanging, activePrimary } from "../members/datasources.ts";
import { isDeciding } from "../coordinators/installation.ts";
import type { ClusterState } from "../state/state.ts";
import type { JobHandler } from "./kind.ts";
import type { CheckResult, JobRun } from "../../../domain/messages.ts";

/** A check costs about a second of CPU time, as much as an idle agent uses in five minutes. */
export const CHECK_EVERY_MS = 4 * 3_600_000;
/** An automatic check waits this long after a start, a failover or another change. */
export const CHECK_SETTLE_MS = 60_000;
const RETRY_MS = 600_000;
/**
 * A failure that two checks have found is listed as a problem, and only another check can clear it. So a failing check
 * is repeated this often. Spec: VALIDATE-1
 */
export const RECHECK_EVERY_MS = 300_000;

export const CHECKS: JobHandler = {
  recordPoll: (ctx, { host, jobs }) => jobs?.check && recordCheck(ctx, host, jobs.check),
  // A check runs only as long as each reply asks for it, so that a failover or a switch ends it at once.
  // Spec: VALIDATE-1
  order: (ctx, { host }) => {
    const check = advanceCheck(ctx, ctx.live.checks, host);
    setCheck(ctx, host, check);
    return check?.running?.id;
  },
};

function setCheck(ctx: StepContext, host: HostName, check: HostCheck | undefined): void {
  if (ctx.live.checks[host] === check) return;
  const { [host]: _, ...others } = ctx.live.checks;
  ctx.live = { ...ctx.live, checks: check ? { ...ctx.live.checks, [host]: check } : others };
}

function advanceCheck(state: ClusterState, checks: HostChecks, host: HostName): HostCheck {
  const { at, generation } = state.live;
  const known = checks[host] ?? firstCheck(state, host);
  if (isTooBusyForCheck(state, host)) return { ...known, busyAt: at, isRequested: false, running: null };
  const basis = computeCheckBasis(state, host);
  const check = known.basis === basis ? known : { ...known, basis, basisAt: at };
  if (check.running !== null)
    return at - check.running.at < CHECK_TIMEOUT_MS
      ? check
      : { ...check, running: null, timedOutAt: at, timeouts: check.timeouts + 1 };
  const isRequested = check.isRequested && at >= check.notBeforeAt;
  if (!isRequested && (!isDue(check, at) || isAnyRunning(checks, at))) return check;
  return {
    ...check,
    isRequested: false,
    running: { id: `${generation}.${at}`, at, basis, isRequested: check.isRequested },
  };
}

function firstCheck(state: ClusterState, host: HostName): HostCheck {
  const { at } = state.live;
  const defaults = { isRequested: false, notBeforeAt: at, running: null, last: null, timedOutAt: null, timeouts: 0 };
  return { basis: computeCheckBasis(state, host), basisAt: at, busyAt: at, ...defaults };
}

function isDue({ basis, basisAt, busyAt, last, timedOutAt }: HostCheck, at: number): boolean {
  if (at - busyAt < CHECK_SETTLE_MS) return false;
  if (timedOutAt !== null) return at - timedOutAt >= RETRY_MS;
  if (last === null || at - last.at >= intervalAfter(last)) return true;
  return last.basis !== basis && at - basisAt >= CHECK_SETTLE_MS;
}

function intervalAfter({ results, confirmed }: NonNullable<HostCheck["last"]>): number {
  const failures = results.filter(isFailure).length;
  if (failures === 0) return CHECK_EVERY_MS;
  return failures > confirmed.length ? CHECK_SETTLE_MS : RECHECK_EVERY_MS;
}

function isFailure({ level }: CheckResult): boolean {
  return level === "fail";
}

/** Automatic checks run one at a time, because each connects to the other members' servers. Spec: VALIDATE-1 */
function isAnyRunning(checks: HostChecks, at: number): boolean {
  return Object.values(checks).some(({ running }) => running !== null && at - running.at < CHECK_TIMEOUT_MS);
}

/**
 * Handles an operator's request: each reporting host runs a check that begins after now, and at least `gapMs` after its
 * last one.
 */
export function requestChecks(ctx: StepContext, gapMs: number): void {
  for (const host of Object.keys(ctx.durable.identities)) {
    if (!isReporting(ctx, host) || isTooBusyForCheck(ctx, host)) continue;
    const check = ctx.live.checks[host] ?? firstCheck(ctx, host);
    const earliest = ((check.running ?? check.last)?.at ?? -gapMs) + gapMs;
    const notBeforeAt = check.isRequested ? Math.min(check.notBeforeAt, earliest) : earliest;
    setCheck(ctx, host, { ...check, isRequested: true, notBeforeAt });
  }
}

/** Records the results of a check. A check whose process has failed reports no results, and is left to time out. */
export function recordCheck(ctx: StepContext, host: HostName, { id, results }: JobRun): void {
  const check = ctx.live.checks[host];
  if (check?.running?.id !== id || !results) return;
  const { at, basis } = check.running;
  const before = check.last?.results.filter(isFailure) ?? [];
  const wasFound = ({ code, subject }: CheckResult) =>
    before.some((old) => old.code === code && old.subject === subject);
  const confirmed = results.filter((result) => isFailure(result) && wasFound(result));
  const last = { results, confirmed, at, basis };
  setCheck(ctx, host, { ...check, running: null, timedOutAt: null, timeouts: 0, last });
}

/**
 * Whether a takeover, a failover or a switch is under way or may begin, or this host's server is being worked on.
 * Spec: VALIDATE-1
 */
export function isTooBusyForCheck(state: ClusterState, host: HostName): boolean {
  const { plan } = state.durable;
  const primary = activePrimary(state);
  if (!isDeciding(state) || isReignChanging(state) || plan?.kind === "switch") return true;
  return (primary !== null && !isReporting(state, primary)) || (plan?.kind === "recover" && plan.member === host);
}

/**
 * A fingerprint of what a check depends on; a new check is due when it changes. It changes with a start of the agent or
 * the server, with the server's problems, and with any member's role, state or address. A changed file does not change
 * it, and is noticed only by the next check. Spec: VALIDATE-1
 */
export function computeCheckBasis({ durable, live }: ClusterState, host: HostName): string {
  const poll = live.hosts[host]?.poll;
  const own = [poll?.incarnation, poll?.startCount, poll?.server?.report.state];
  const problems = poll?.server?.health.troubles.map(({ code }) => code);
  const members = Object.values(durable.members).map(({ name, role, state, endpoint }) => [
    name,
    role,
    state,
    endpoint,
  ]);
  return JSON.stringify([own, problems, durable.epoch, durable.durability, members]);
}
