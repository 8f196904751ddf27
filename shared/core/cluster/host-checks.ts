/**
 * When each host's agent runs `rex agent --check` by itself, and what it found last. For people to read: no decision rests on it, so
 * it is kept in memory beside the machine's state, and a restarted coordinator asks again. Times are in `at`.
 */
import { CHECK_TIMEOUT_MS, type CheckReport, type CheckResult } from "../../domain/host-check.ts";
import type { HostName } from "../../domain/names.ts";
import { isHeard, isReignChanging, livingPrimary } from "./datasources.ts";
import type { ClusterState } from "./state.ts";

/** A check costs about a second of the processor: as much as five minutes of an agent at rest. */
export const CHECK_EVERY_MS = 4 * 3_600_000;
/** A start, a failover or another change must be over for this long before a check that nobody waits for. */
export const CHECK_SETTLE_MS = 60_000;
const RETRY_MS = 600_000;
/** A failure that two checks have found is a problem, and only another check can end it. */
export const RECHECK_EVERY_MS = 300_000;
const FIRST_PROTOCOL_WITH_CHECKS = 3;

export interface HostCheck {
  /** What a check's results depend on, as of the host's last poll, and since when that is so. */
  basis: string;
  basisAt: number;
  /** When something else last went first. */
  busyAt: number;
  /** An operator waits for a check that has not begun. */
  isRequested: boolean;
  /** The earliest time for that check. */
  notBeforeAt: number;
  running: { id: string; at: number; basis: string; isRequested: boolean } | null;
  /** `at`: when that check began. `confirmed`: its failures that the check before it has found too. */
  last: { results: CheckResult[]; confirmed: CheckResult[]; at: number; basis: string } | null;
  /** When a check timed out; null if one has reported since. */
  timedOutAt: number | null;
  /** How many checks in a row have timed out. */
  timeouts: number;
}

export type HostChecks = ReadonlyMap<HostName, HostCheck>;

export const NO_CHECKS: HostChecks = new Map();

/** Takes in a poll of `host`. Its reply carries the id of `running`; a reply without one cancels the check. Spec: VALIDATE-1 */
export function scheduleCheck(state: ClusterState, checks: HostChecks, host: HostName): HostChecks {
  if (!canCheck(state, host)) return checks.has(host) ? new Map([...checks].filter(([name]) => name !== host)) : checks;
  return new Map(checks).set(host, scheduled(state, checks, host));
}

function scheduled(state: ClusterState, checks: HostChecks, host: HostName): HostCheck {
  const { at, generation } = state.live;
  const basis = basisOf(state, host);
  const known = checks.get(host) ?? firstCheck(state, host);
  const check = known.basis === basis ? known : { ...known, basis, basisAt: at };
  if (isBusy(state, host)) return { ...check, busyAt: at, isRequested: false, running: null };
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
  const nothing = { isRequested: false, notBeforeAt: at, running: null, last: null, timedOutAt: null, timeouts: 0 };
  return { basis: basisOf(state, host), basisAt: at, busyAt: at, ...nothing };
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

/** Checks that nobody waits for take turns, because each connects to the other members' servers. */
function isAnyRunning(checks: HostChecks, at: number): boolean {
  return [...checks.values()].some(({ running }) => running !== null && at - running.at < CHECK_TIMEOUT_MS);
}

/** An operator asks every host that is heard for a check that begins after now, and at least `gapMs` after its last. */
export function requestChecks(state: ClusterState, checks: HostChecks, gapMs: number): HostChecks {
  const requested = new Map(checks);
  for (const host of Object.keys(state.durable.identities)) {
    if (!canCheck(state, host) || !isHeard(state, host) || isBusy(state, host)) continue;
    const check = checks.get(host) ?? firstCheck(state, host);
    const earliest = ((check.running ?? check.last)?.at ?? -Infinity) + gapMs;
    const notBeforeAt = check.isRequested ? Math.min(check.notBeforeAt, earliest) : earliest;
    requested.set(host, { ...check, isRequested: true, notBeforeAt });
  }
  return requested;
}

/** Null if nobody waits for this report: its check was cancelled, or timed out. */
export function recordCheck(checks: HostChecks, host: HostName, { id, results }: CheckReport): HostChecks | null {
  const check = checks.get(host);
  if (check?.running?.id !== id) return null;
  const { at, basis } = check.running;
  const before = check.last?.results.filter(isFailure) ?? [];
  const confirmed = results.filter((result) => isFailure(result) && before.some(({ name }) => name === result.name));
  const last = { results, confirmed, at, basis };
  return new Map(checks).set(host, { ...check, running: null, timedOutAt: null, timeouts: 0, last });
}

/** Whether the host's agent is of a version that checks. */
export function canCheck({ live }: ClusterState, host: HostName): boolean {
  return (live.hosts[host]?.poll.protocol ?? 0) >= FIRST_PROTOCOL_WITH_CHECKS;
}

/** Whether a failover or a switch is under way or may begin, or this host's server is being worked on. */
export function isBusy(state: ClusterState, host: HostName): boolean {
  const { plan } = state.durable;
  const primary = livingPrimary(state);
  if (isReignChanging(state) || plan?.kind === "switch") return true;
  return (primary !== null && !isHeard(state, primary)) || (plan?.kind === "recover" && plan.member === host);
}

/** Changes with a start of the agent or the server, with the server's problems, and with any member's role, state or address. */
export function basisOf({ durable, live }: ClusterState, host: HostName): string {
  const poll = live.hosts[host]?.poll;
  const own = [poll?.incarnation, poll?.startCount, poll?.server?.report.state];
  const troubles = poll?.server?.health.troubles.map(({ code }) => code);
  const members = Object.values(durable.members).map(({ name, role, state, endpoint }) => [
    name,
    role,
    state,
    endpoint,
  ]);
  return JSON.stringify([own, troubles, durable.epoch, durable.durability, members]);
}
