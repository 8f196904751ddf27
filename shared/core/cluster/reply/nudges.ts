/**
 * Which hosts an agent nudges when its poll has brought news: those that hold up the operation, and those with
 * something to fetch that clients wait for. Others would only take processor time from these, and poll as usual.
 */
import type { Route } from "../../../domain/messages.ts";
import type { HostName } from "../../../domain/names.ts";
import { isSilent, livingPrimary, streamsFrom } from "../datasources.ts";
import { isAwaited } from "./poll-interval.ts";
import type { WritersRoute, LiveHost } from "../state.ts";
import type { StepContext } from "../context.ts";

/** The hosts to nudge besides `from`; `writersRoute` is the connectors' present route, null if unknown. Spec: PEER-1 */
export function nudgeTargets(work: StepContext, from: HostName, writersRoute: WritersRoute | null): HostName[] {
  return Object.entries(work.live.hosts)
    .filter(([name]) => name !== from && !isSilent(work, name))
    .filter(
      ([name, host]) =>
        holdsUpOperation(work, host) || isRouteNews(host.writersRoute, writersRoute) || isAcknowledger(work, name),
    )
    .map(([name]) => name);
}

/** The part of the route for writers that a connector must learn at once. */
export function writersRouteOf(route: Route | null): WritersRoute | null {
  return route?.service === "read-write" ? { hold: route.hold, target: route.target?.member ?? null } : null;
}

/** Whether the next step waits for this host. No client waits for the old primary to return after a switch. */
function holdsUpOperation(work: StepContext, { poll }: LiveHost): boolean {
  return work.durable.plan?.step.kind !== "returning" && isAwaited(work, poll);
}

/** Whether a connector must hold clients, let them in, or use another primary. A lost primary it notices by itself. */
function isRouteNews(known: WritersRoute | null, now: WritersRoute | null): boolean {
  if (known === null || now === null) return false;
  if (now.hold) return !known.hold;
  return now.target !== null && (known.hold || known.target !== now.target);
}

/** Whether a replica does not stream from the new primary yet, whose commits may wait for it. */
function isAcknowledger(work: StepContext, name: HostName): boolean {
  const primary = livingPrimary(work);
  const record = work.durable.members[name];
  if (work.durable.durability !== "sync" || primary === null || record?.role !== "replica") return false;
  return record.state === "online" && !streamsFrom(work, name, primary);
}
