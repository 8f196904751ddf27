/**
 * Who reaches whose server. A replica connects to the primary, and nobody to the replica: so a wrong address, or a closed
 * port, would show only after its promotion. The primary therefore tries each replica now and then. The other members do so
 * only when their answer decides something, because each attempt costs the server a login.
 */
import type { MemberName } from "../../domain/names.ts";
import type { Reach, ReachOrder } from "../../domain/reach.ts";
import { isHeard } from "./datasources.ts";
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

function canProbe({ live }: ClusterState, name: MemberName): boolean {
  return live.hosts[name]?.poll.reach !== undefined;
}

function lastResult({ live }: ClusterState, from: MemberName, to: MemberName): Reach | null {
  return live.hosts[from]?.poll.reach?.find(({ member }) => member === to) ?? null;
}

/** An address changes only with a start of its agent, so the id has that. */
function orderOf(state: ClusterState, from: MemberName, to: MemberName): ReachOrder | null {
  const poll = state.live.hosts[to]?.poll;
  if (from === to || to === lastPrimary(state) || poll?.server?.report.state !== "running") return null;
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
  if (isCutOff && durability === "sync" && phase.kind === "reigning") return "cut-off";
  const primary = lastPrimary(state);
  // Logins would take processor time from a promotion.
  if (from === primary && phase.kind === "reigning" && phase.opened) return "rest";
  return [primary, from].some((name) => lastResult(state, name, to)?.isReached === false) ? "rest" : null;
}
