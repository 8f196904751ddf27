/**
 * Who reaches whose server. A replica connects to the primary, and nobody to the replica: so a wrong address, or a closed
 * port, would show only after its promotion. The primary therefore tries each replica now and then. The other members do so
 * only when their answer decides something, because each attempt costs the server a login.
 */
import type { MemberName } from "../../domain/names.ts";
import type { ReachOrder } from "../../domain/messages.ts";
import type { Reach } from "../../domain/reach.ts";
import { isHeard, streamsFrom } from "./datasources.ts";
import { acknowledgersFor, awaitedBy } from "./durability/placement.ts";
import { RECONNECT_MS } from "./profiles.ts";
import { lastPrimary } from "./sites.ts";
import type { ClusterState } from "./state.ts";

const AT_REST_MS = 30_000;
const CLOSELY_MS = 1_000;

/** The servers that a member's agent is to try. Spec: REACH-1 */
export function reachOrdersFor(state: ClusterState, from: MemberName): { reach?: ReachOrder[] } {
  if (!canProbe(state, from)) return {};
  const reach = Object.keys(state.durable.members).flatMap((to) => orderOf(state, from, to) ?? []);
  return reach.length === 0 ? {} : { reach };
}

/** What a member has found under its present order; null if it has none, or no result yet. */
export function reachOf(state: ClusterState, from: MemberName, to: MemberName): Reach | null {
  const found = lastResult(state, from, to);
  return found !== null && found.id === orderOf(state, from, to)?.id ? found : null;
}

/** `unknown` while a member that can try has not answered. Where none can, nothing speaks against the member. Spec: REACH-1 */
export function reachVerdict(state: ClusterState, name: MemberName): "reached" | "unreached" | "unknown" {
  const askers = Object.keys(state.durable.members).filter(
    (from) => from !== name && canProbe(state, from) && isHeard(state, from),
  );
  const results = askers.map((from) => reachOf(state, from, name));
  if (askers.length === 0 || results.some((found) => found?.isReached === true)) return "reached";
  return results.includes(null) ? "unknown" : "unreached";
}

/** Whether every other member that is heard has failed to connect to a replica's server. */
export function isUnreached(state: ClusterState, name: MemberName): boolean {
  return reachVerdict(state, name) === "unreached";
}

/**
 * Whether a candidate would be as cut off as the primary that it is to succeed: too few of the replicas that would acknowledge its
 * commits can connect to it.
 * Spec: FENCE-9
 */
export function isCutOffToo(state: ClusterState, name: MemberName): boolean {
  if (!isSucceedingCutOff(state)) return false;
  const results = acknowledgersFor(state, name)
    .filter((from) => from !== lastPrimary(state) && isHeard(state, from))
    .map((from) => reachOf(state, from, name)?.isReached);
  return results.includes(false) && results.filter((result) => result !== false).length < state.durable.syncPolicy.k;
}

/**
 * Whether this is one of the replicas in other sites that commits wait for, while too few of them stream. An agent does not report a
 * primary that it has never reached, so they are told to try it.
 */
function isAwaitedRemote(state: ClusterState, name: MemberName): boolean {
  const { phase, durability, settings, syncPolicy } = state.durable;
  const isBlocking = durability === "sync" && syncPolicy.onLoss === "block" && settings.syncSite === "remote";
  if (!isBlocking || phase.kind !== "reigning" || !phase.opened) return false;
  const awaited = awaitedBy(state, phase.primary);
  const streaming = awaited.filter((each) => isHeard(state, each) && streamsFrom(state, each, phase.primary));
  return awaited.includes(name) && streaming.length < syncPolicy.k;
}

function isReconnectOver({ durable: { reigns }, live }: ClusterState): boolean {
  return reigns.length < 2 || live.at - live.phaseAt >= RECONNECT_MS;
}

function isSucceedingCutOff({ durable: { phase } }: ClusterState): boolean {
  return (phase.kind === "deposing" || phase.kind === "collecting") && phase.cause === "cut-off";
}

function canProbe({ live }: ClusterState, name: MemberName): boolean {
  return live.hosts[name]?.poll.reach !== undefined;
}

function lastResult({ live }: ClusterState, from: MemberName, to: MemberName): Reach | null {
  return live.hosts[from]?.poll.reach?.find(({ member }) => member === to) ?? null;
}

/** An address changes only with a start of its agent, so the id has that. */
function orderOf(state: ClusterState, from: MemberName, to: MemberName): ReachOrder | null {
  const poll = state.live.hosts[to]?.poll;
  if (from === to || poll?.server?.report.state !== "running") return null;
  if (to === lastPrimary(state) && !isAwaitedRemote(state, from)) return null;
  const occasion = occasionOf(state, from, to);
  if (occasion === null || !isHeard(state, to)) return null;
  const server = { member: to, ...poll.server.endpoint };
  return { server, id: `${poll.startCount}.${occasion}`, everyMs: occasion === "cut-off" ? CLOSELY_MS : AT_REST_MS };
}

function occasionOf(state: ClusterState, from: MemberName, to: MemberName): string | null {
  const { plan, phase, durability } = state.durable;
  if (plan?.kind === "switch" && plan.target === to) return `switch-${plan.op}`;
  // Spec: FENCE-9
  const isCutOff = state.live.hosts[from]?.poll.server?.health.upstreamWaitMs !== undefined;
  if ((isCutOff && durability === "sync" && phase.kind === "reigning") || isAwaitedRemote(state, from))
    return "cut-off";
  const primary = lastPrimary(state);
  if (isSucceedingCutOff(state) && from !== primary) return "cut-off";
  // Logins would take processor time from a promotion, and from the first clients.
  if (from === primary && phase.kind === "reigning" && phase.opened) return isReconnectOver(state) ? "rest" : null;
  return [primary, from].some((name) => lastResult(state, name, to)?.isReached === false) ? "rest" : null;
}
