/**
 * Selects the hosts that an agent nudges (tells to poll now) after its own poll has advanced an operation. These are
 * the hosts that the operation waits for, and those that must fetch something that clients wait for. All others poll as
 * usual, because their polls would only take CPU time from these hosts. Spec: PEER-1
 */
import type { Route } from "../../../domain/messages.ts";
import type { HostName } from "../../../domain/names.ts";
import { isSilent, activePrimary, streamsFrom } from "../members/datasources.ts";
import { shouldFollowEarly } from "../failover/early-follow.ts";
import { isDemoted } from "../operations/demotion.ts";
import { isSavingSessions, unpreparedHosts } from "../operations/moving-sessions.ts";
import { isAwaited, isSleepingTooLong } from "./poll-interval.ts";
import type { WritersRoute, LiveHost } from "../state/state.ts";
import type { StepContext } from "../state/context.ts";
import { owesConfirmation } from "../operations/confirmations.ts";

/**
 * The hosts to nudge, other than `from`. `writersRoute` is the connectors' present route, or null if it is unknown.
 * Spec: PEER-1
 */
export function nudgeTargets(ctx: StepContext, from: HostName, writersRoute: WritersRoute | null): HostName[] {
  const unprepared = isSavingSessions(ctx) ? unpreparedHosts(ctx) : [];
  return Object.entries(ctx.live.hosts)
    .filter(([name]) => name !== from && !isSilent(ctx, name))
    .filter(
      ([name, host]) =>
        holdsUpOperation(ctx, host) ||
        isSleepingTooLong(ctx, host) ||
        unprepared.includes(name) ||
        hasRouteChanged(host.writersRoute, writersRoute) ||
        isAwaitedAcknowledger(ctx, name) ||
        owesConfirmation(ctx, name),
    )
    .map(([name]) => name);
}

/** The part of the route for writers that a connector must learn at once. */
export function toWritersRoute({ durable: { plan } }: StepContext, route: Route | null): WritersRoute | null {
  if (route?.service !== "read-write") return null;
  const round = plan?.kind === "switch" && plan.rounds && { round: plan.rounds.number };
  return { hold: route.hold, target: route.target?.member ?? null, ...round };
}

/**
 * Whether the next step waits for this host. A stopped old primary is not nudged, because its start would only slow its
 * successor down.
 */
function holdsUpOperation(ctx: StepContext, { poll }: LiveHost): boolean {
  return (ctx.durable.plan?.step.kind !== "returning" || isDemoted(ctx)) && isAwaited(ctx, poll);
}

/**
 * Whether a connector must make clients wait, admit them again, or use another primary. It needs no nudge for a lost
 * primary, which it notices by itself.
 */
function hasRouteChanged(known: WritersRoute | null, now: WritersRoute | null): boolean {
  if (known === null || now === null) return false;
  if (now.hold) return !known.hold || known.round !== now.round;
  return now.target !== null && (known.hold || known.target !== now.target);
}

/** Whether a replica has yet to stream from the new primary, whose commits may be waiting for it. */
function isAwaitedAcknowledger(ctx: StepContext, name: HostName): boolean {
  if (shouldFollowEarly(ctx, name)) return ctx.durable.commands[name]?.epoch !== ctx.durable.epoch;
  const primary = activePrimary(ctx);
  const record = ctx.durable.members[name];
  if (ctx.durable.durability !== "sync" || primary === null || record?.role !== "replica") return false;
  return record.state === "online" && !streamsFrom(ctx, name, primary);
}
