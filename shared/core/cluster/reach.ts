/**
 * Tests which members can connect to which servers. Replicas connect to the primary, but nobody connects to a replica.
 * So a replica's wrong address or closed port would show only after its promotion. The primary therefore probes each
 * replica now and then. The other members probe only when a decision depends on the result, because each attempt costs
 * the server a login.
 *
 * Hosts with only a connector do not probe, nor do agents before protocol version 4. Any server that answers at a
 * member's address counts as that member's. Spec: REACH-1
 */
import type { MemberName } from "../../domain/names.ts";
import type { ReachOrder } from "../../domain/messages.ts";
import type { ReachResult } from "../../domain/reach.ts";
import { isReporting, streamsFrom } from "./datasources.ts";
import { possibleAcknowledgers, expectedAcknowledgers } from "./durability/placement.ts";
import { RECONNECT_MS } from "./profiles.ts";
import { lastPrimary } from "./sites.ts";
import type { ClusterState } from "./state.ts";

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

/** Whether every other reporting member has failed to connect to a replica's server. */
export function isMemberUnreachable(state: ClusterState, name: MemberName): boolean {
  return evaluateReach(state, name) === "unreached";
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

function isReconnectOver({ durable: { reigns }, live }: ClusterState): boolean {
  return reigns.length < 2 || live.at - live.phaseAt >= RECONNECT_MS;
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
  if (from === to || poll?.server?.report.state !== "running") return null;
  if (to === lastPrimary(state) && !isAwaitedRemote(state, from)) return null;
  const reason = findProbeReason(state, from, to);
  if (reason === null || !isReporting(state, to)) return null;
  const server = { member: to, ...poll.server.endpoint };
  return {
    server,
    id: `${poll.startCount}.${reason}`,
    everyMs: reason === "cut-off" ? URGENT_INTERVAL_MS : ROUTINE_INTERVAL_MS,
  };
}

/**
 * Returns why `from` should probe `to` now, or null. `rest` is the routine probe. The reason is part of the probe's id,
 * so a new reason discards older results.
 */
function findProbeReason(state: ClusterState, from: MemberName, to: MemberName): string | null {
  const { plan, phase, durability } = state.durable;
  if (plan?.kind === "switch" && plan.target === to) return `switch-${plan.op}`;
  // A synchronous replica that has lost the primary probes the other replicas, to find a successor that it can reach.
  // Spec: FENCE-9
  const isCutOff = state.live.hosts[from]?.poll.server?.health.upstreamWaitMs !== undefined;
  if ((isCutOff && durability === "sync" && phase.kind === "reigning") || isAwaitedRemote(state, from))
    return "cut-off";
  const primary = lastPrimary(state);
  if (isReplacingCutOffPrimary(state) && from !== primary) return "cut-off";
  // The primary starts its routine probes only a moment after it has opened. Their logins would take CPU time from the
  // promotion, and from the first clients.
  if (from === primary && phase.kind === "reigning" && phase.opened) return isReconnectOver(state) ? "rest" : null;
  return [primary, from].some((name) => lastResult(state, name, to)?.isReached === false) ? "rest" : null;
}
