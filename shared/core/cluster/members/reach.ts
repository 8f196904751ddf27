/**
 * Has the members try, on new connections, what a failover would need: each agent's login on its own server, and
 * replication between any two members. Open sessions and streams prove neither. A replica's wrong address, a changed
 * password or a lost login rule would otherwise show only at a promotion.
 *
 * Hosts with only a connector do not probe. Any server that answers at a
 * member's address counts as that member's. Spec: REACH-1, REACH-4
 */
import type { MemberName } from "../../../domain/names.ts";
import type { ProblemReport, ReachOrder, ReachResult } from "../../../domain/messages.ts";
import { isReporting, streamsFrom } from "./datasources.ts";
import { possibleAcknowledgers, expectedAcknowledgers } from "./placement.ts";
import { lastPrimary } from "./sites.ts";
import type { ClusterState } from "../state/state.ts";

const ROUTINE_INTERVAL_MS = 30_000;
const URGENT_INTERVAL_MS = 1_000;

/** Builds the `reach` field of a reply: the servers that this member's agent is to probe. Spec: REACH-1 */
export function reachOrdersFor(state: ClusterState, from: MemberName): { reach?: ReachOrder[] } {
  if (!canProbe(state, from)) return {};
  const reach = Object.keys(state.durable.members).flatMap((to) => buildReachOrder(state, from, to) ?? []);
  return reach.length === 0 ? {} : { reach };
}

/**
 * Returns the result of the probe of `to` that `from` is currently told to make. Returns null if it is told to make
 * none, or has no result yet.
 */
export function findReachResult(state: ClusterState, from: MemberName, to: MemberName): ReachResult | null {
  const found = lastResult(state, from, to);
  return found !== null && found.id === buildReachOrder(state, from, to)?.id ? found : null;
}

/**
 * Evaluates whether the other members can connect to this member's server. Returns `reached` as soon as one has
 * connected, and `unknown` while a result is missing. If no member can probe, there is no evidence against the server,
 * and it counts as reached. Spec: REACH-1
 */
export function evaluateReach(state: ClusterState, name: MemberName): "reached" | "unreached" | "unknown" {
  const probers = Object.keys(state.durable.members).filter(
    (from) => from !== name && canProbe(state, from) && isReporting(state, from),
  );
  const results = probers.map((from) => findReachResult(state, from, name));
  if (probers.length === 0 || results.some((found) => found?.isReached === true)) return "reached";
  return results.includes(null) ? "unknown" : "unreached";
}

/** Whether every other reporting member has failed to connect to a replica's server. FENCE-9 judges the primary's. */
export function isMemberUnreachable(state: ClusterState, name: MemberName): boolean {
  return name !== lastPrimary(state) && evaluateReach(state, name) === "unreached";
}

/**
 * Returns why the server of `to` refuses the agent of `from`, or null. A single refusal may be a moment in the rotation
 * of a password, so it counts only for a switch, which is harmless to refuse. Spec: REACH-4
 */
export function findRefusal(state: ClusterState, from: MemberName, to: MemberName): ProblemReport | null {
  const found = isReporting(state, from) ? lastResult(state, from, to) : null;
  return found?.refusal && (found.forMs > 0 || isSwitchTarget(state, to)) ? found.refusal : null;
}

/** Lists the other members that could not stream from `to` if it were the primary. */
export function listRefusedMembers(state: ClusterState, to: MemberName): MemberName[] {
  return Object.keys(state.durable.members).filter((from) => from !== to && findRefusal(state, from, to) !== null);
}

/** Whether a login on the target of a switch has yet to be tried again. Spec: REACH-3 */
export function awaitsLogins(state: ClusterState, primary: MemberName, target: MemberName): boolean {
  return [primary, target, ...listRefusedMembers(state, target)].some(
    (from) => canProbe(state, from) && buildReachOrder(state, from, target) && !findReachResult(state, from, target),
  );
}

function isSwitchTarget({ durable: { plan } }: ClusterState, name: MemberName): boolean {
  return plan?.kind === "switch" && plan.target === name;
}

/**
 * Applies while a primary is being replaced because its replicas cannot connect to it. Returns whether this candidate
 * would have the same fault: too few of the replicas that would acknowledge its commits can connect to it.
 * Spec: FENCE-9
 */
export function isCutOffToo(state: ClusterState, name: MemberName): boolean {
  if (!isReplacingCutOffPrimary(state)) return false;
  const results = possibleAcknowledgers(state, name)
    .filter((from) => from !== lastPrimary(state) && isReporting(state, from))
    .map((from) => findReachResult(state, from, name)?.isReached);
  return results.includes(false) && results.filter((result) => result !== false).length < state.durable.syncPolicy.k;
}

/**
 * Whether commits wait for replicas in other sites, too few of those stream, and this member is one of them. Such
 * replicas are told to probe the primary. Without that, an agent reports nothing about a primary that it has never
 * reached.
 */
function isAwaitedRemote(state: ClusterState, name: MemberName): boolean {
  const { phase, durability, settings, syncPolicy } = state.durable;
  const isBlocking = durability === "sync" && syncPolicy.onLoss === "block" && settings.syncSite === "remote";
  if (!isBlocking || phase.kind !== "reigning" || !phase.opened) return false;
  const awaited = expectedAcknowledgers(state, phase.primary);
  const streaming = awaited.filter((each) => isReporting(state, each) && streamsFrom(state, each, phase.primary));
  return awaited.includes(name) && streaming.length < syncPolicy.k;
}

function isReplacingCutOffPrimary({ durable: { phase } }: ClusterState): boolean {
  return (phase.kind === "deposing" || phase.kind === "collecting") && phase.cause === "cut-off";
}

function canProbe({ live }: ClusterState, name: MemberName): boolean {
  return live.hosts[name]?.poll.reach !== undefined;
}

function lastResult({ live }: ClusterState, from: MemberName, to: MemberName): ReachResult | null {
  return live.hosts[from]?.poll.reach?.find(({ member }) => member === to) ?? null;
}

/**
 * Returns the instruction for `from` to probe the server of `to`, or null if it should not. A new id discards earlier
 * results. The id includes the start count of the agent of `to`, because its address can change only when that agent
 * restarts.
 */
function buildReachOrder(state: ClusterState, from: MemberName, to: MemberName): ReachOrder | null {
  const poll = state.live.hosts[to]?.poll;
  if (poll?.server?.report.state !== "running" || !isReporting(state, to)) return null;
  if (state.durable.phase.kind === "founding") return null;
  const reason = findProbeReason(state, from, to);
  const server = { member: to, ...poll.server.endpoint };
  return {
    server,
    id: `${poll.startCount}.${reason}`,
    everyMs: reason === "cut-off" ? URGENT_INTERVAL_MS : ROUTINE_INTERVAL_MS,
  };
}

/**
 * Returns why `from` should probe `to` now. `rest` is the routine probe. The reason is part of the probe's id, so a new
 * reason makes the agent probe at once.
 */
function findProbeReason(state: ClusterState, from: MemberName, to: MemberName): string {
  const { plan, phase } = state.durable;
  if (plan?.kind === "switch" && plan.target === to) return `switch-${plan.op}`;
  if (from !== to && isCutOffProbe(state, from, to)) return "cut-off";
  if (!lastResult(state, from, to)?.refusal) return "rest";
  // The operator may have removed the cause, so a refusal is tried again for each `validate` and each election.
  const check = state.live.checks[from];
  return `${phase.kind}-${(check?.running ?? check?.last)?.at ?? 0}`;
}

/**
 * A synchronous replica that has lost the primary probes the other replicas often, to find a successor that it can
 * reach. Spec: FENCE-9
 */
function isCutOffProbe(state: ClusterState, from: MemberName, to: MemberName): boolean {
  const { phase, durability } = state.durable;
  const primary = lastPrimary(state);
  if (isAwaitedRemote(state, from)) return true;
  if (to === primary) return false;
  const isCutOff = state.live.hosts[from]?.poll.server?.health.upstreamWaitMs !== undefined;
  if (isCutOff && durability === "sync" && phase.kind === "reigning") return true;
  return isReplacingCutOffPrimary(state) && from !== primary;
}
