/**
 * Routes for writers that outlast their reign. Spec: READ-5
 *
 * When a primary releases its epoch, a successor opens at once, although connectors still have proofs for the rest of
 * the lease. That is safe for writes, because the old server never accepts one again. But if it runs read-only, it
 * answers the reads of a connector that has missed the change, and the answers lack the successor's commits.
 *
 * So the two never serve at the same time while such a route may exist. If the old server stays stopped, as after a
 * crash, its start waits. Otherwise the promotion waits. Either wait ends when every connector has confirmed a newer
 * reply, which takes one poll, or when its proof has run out.
 */
import { isLeftStopped, type Poll, type Route } from "../../../domain/messages.ts";
import type { HostName, MemberName } from "../../../domain/names.ts";
import { emitOnce, setHost, type StepContext } from "../state/context.ts";
import { hasReported, isRejoinPlanned } from "../members/datasources.ts";
import { hasReleased, parseNonceCounter } from "../identity/duplicate-agents.ts";
import { findIssuedNonce, totalWaitMs } from "../lease/lease.ts";
import { isDemoted } from "../operations/demotion.ts";
import { lastPollAt } from "../state/silence.ts";
import type { Admission, ClusterState, LiveHost, PhaseOf } from "../state/state.ts";

/** Records that the reply to `host` lets its connector open sessions on the primary, if this route does. */
export function recordAdmission(ctx: StepContext, host: HostName, route: Route | null): void {
  if (route?.service !== "read-write" || route.target === null || route.hold) return;
  const { at, hosts } = ctx.live;
  const { member } = route.target;
  const until = Math.max(findAdmission(ctx, host, member).until, at + route.validMs + ctx.durable.settings.marginMs);
  setHost(ctx, host, { admissions: { ...hosts[host]?.admissions, [member]: { at, until } } });
}

/** The newest reply with a route for writers that this host has received, which it shows by returning the nonce. */
export function findConfirmedRoute(known: LiveHost | undefined, poll: Poll): LiveHost["confirmedRoute"] {
  const { at = 0, routeEpoch = null } = findIssuedNonce(known, poll) ?? {};
  return routeEpoch === null ? (known?.confirmedRoute ?? null) : { at, epoch: routeEpoch };
}

/**
 * Whether this member's stopped server must not be started yet, because it is a former primary, and another member has
 * had a lease since. That successor may have opened, even if it has died again.
 */
export function mustStayStopped(ctx: StepContext, name: MemberName): boolean {
  return isStopped(ctx, name) && ctx.lease?.member !== name && mustWaitForConnectors(ctx, name);
}

/**
 * Whether the promotion must wait, because a former primary that has released its epoch may answer reads. One that has
 * not released it is no concern here: its reign has ended by a timeout, which outlasts all proofs.
 */
export function mustWaitForOldRoutes(ctx: StepContext, { epoch, primary }: PhaseOf<"reigning">): boolean {
  const { durable, lease, live } = ctx;
  // The command to promote has been sent.
  if (lease?.epoch === epoch) return false;
  const lastOpened = durable.reigns.findLast(({ opened }) => opened)?.epoch ?? 0;
  return durable.reigns.some(({ epoch: earlier, member: name }) => {
    if (earlier < lastOpened || name === primary) return false;
    const isReleased =
      hasReleased(ctx, { epoch: earlier, primary: name }) || (live.hosts[name]?.poll.released ?? 0) >= earlier;
    return isReleased && !staysStopped(ctx, name) && mustWaitForConnectors(ctx, name);
  });
}

/** Whether a former primary's server is stopped, and neither its agent nor a command is about to start it. */
function staysStopped(state: ClusterState, name: MemberName): boolean {
  const poll = state.live.hosts[name]?.poll;
  if (!poll || !isStopped(state, name) || !isLeftStopped(poll.releaseCause)) return false;
  // A start that is under way may not show in the report yet.
  if (poll.results.some(({ outcome }) => outcome === "accepted")) return false;
  // A restarted coordinator accepts a poll of any age, even one from before a start. So the poll must know the version
  // with which the member's last command was stored, and which begins its id. A restored coordinator has no commands.
  const command = state.durable.commands[name];
  if (!command) return parseNonceCounter(state.live, poll.nonce) !== null;
  return command.kind !== "start" && poll.version >= Number.parseInt(command.id, 10);
}

function isStopped({ live }: ClusterState, name: MemberName): boolean {
  return live.hosts[name]?.poll.server?.report.state === "stopped";
}

/** Whether a connector may still lead sessions for writers to this member. The silent ones are logged once. */
function mustWaitForConnectors(ctx: StepContext, member: MemberName): boolean {
  const { identities, epoch, operation } = ctx.durable;
  const hosts = listSilentConnectors(ctx, member);
  if (hosts.length > 0) emitOnce(ctx, { kind: "connectors-awaited", epoch, member, hosts }, operation?.op);
  return Object.keys(identities).some((host) => mayLeadTo(ctx, host, member));
}

/** The hosts whose connectors may still lead to this member, and whose poll is overdue. */
function listSilentConnectors(state: ClusterState, member: MemberName): HostName[] {
  const { identities, settings } = state.durable;
  const isOverdue = (host: HostName): boolean =>
    state.live.at - lastPollAt(state, host) > settings.pollMs + settings.pollTimeoutMs;
  return Object.keys(identities).filter((host) => isOverdue(host) && mayLeadTo(state, host, member));
}

/** The former primary whose start, or whose successor's promotion, the operation under way holds back; null if none. */
export function findAwaitedConnectors(state: ClusterState): { member: MemberName; hosts: HostName[] } | null {
  const { phase, members } = state.durable;
  if (phase.kind !== "reigning") return null;
  const isHeldBack = (name: MemberName): boolean => {
    if (state.lease?.epoch !== phase.epoch) return !staysStopped(state, name);
    return isStopped(state, name) && isRejoinPlanned(state, name);
  };
  const waits = Object.keys(members)
    .filter((name) => name !== phase.primary && isHeldBack(name))
    .map((member) => ({ member, hosts: listSilentConnectors(state, member) }));
  return waits.find(({ hosts }) => hosts.length > 0) ?? null;
}

/** Whether a host should poll again soon, because it has yet to confirm that it has left a former primary. */
export function owesRouteConfirmation(state: ClusterState, host: HostName): boolean {
  const { phase } = state.durable;
  const admitted = Object.keys(state.live.hosts[host]?.admissions ?? {});
  return phase.kind === "reigning" && admitted.some((name) => name !== phase.primary && mayLeadTo(state, host, name));
}

/** Whether the connector of `host` may have a running proof for this member, from the coordinator or from its agent. */
function mayLeadTo(state: ClusterState, host: HostName, member: MemberName): boolean {
  const { durable, live } = state;
  const reign = durable.reigns.findLast((each) => each.member === member);
  if (!reign || !hasReported(state, host) || live.hosts[host]?.poll.connector === null) return false;
  const confirmed = live.hosts[host]?.confirmedRoute;
  // A connector that knows a later epoch ignores all routes of this one, whoever gives them.
  if (confirmed && confirmed.epoch > reign.epoch) return false;
  const admission = findAdmission(state, host, member);
  // A later route of the same epoch admits no new session, but leaves open ones their proof. So it is enough only if
  // the server can have none: a stop or a demotion has ended them.
  const hasNoSession = staysStopped(state, member) || isDemoted(state);
  const hasLeft = !!confirmed && confirmed.at > admission.at && hasNoSession;
  if (live.at < admission.until && !hasLeft) return true;
  const { routedHosts } = live.hosts[member]?.poll ?? {};
  const isRoutedByAgent = routedHosts === "unknown" || routedHosts?.includes(host) === true;
  return isRoutedByAgent && live.at < lastPollAt(state, member) + (totalWaitMs(state) ?? 0);
}

/** An earlier instance of the coordinator may have given any host a proof, just before this one started. */
function findAdmission(state: ClusterState, host: HostName, member: MemberName): Admission {
  return state.live.hosts[host]?.admissions[member] ?? { at: -1, until: totalWaitMs(state) ?? 0 };
}
