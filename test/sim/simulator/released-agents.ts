/** Agents of released versions, as their peers and the coordinator see them. They run today's machine, without what protocol 5 adds. */
import type { Poll, PromiseRequest, Reply } from "#shared/domain/messages.ts";

export function releasedPoll(poll: Poll, protocol: number): Poll {
  const { routedHosts: _, ...known } = poll;
  const server = poll.server && { ...poll.server, health: { ...poll.server.health, ackWaitMs: undefined } };
  return { ...known, server, protocol };
}

/** Without `asker` no promise is a long one. */
export function releasedRequest({ holder, epoch, bindsMs }: PromiseRequest): PromiseRequest {
  return { holder, epoch, bindsMs };
}

/** A released agent refuses a whole reply that has an unknown field. */
export function isUnreadable({ returnPromises, promiseReturned, commands, routes, degradeMs }: Reply): boolean {
  if (routes.some((route) => "prepareFor" in route || "round" in route)) return true;
  return (
    commands.some((command) => "mayDemote" in command || "isUrgent" in command || "stallMs" in command) ||
    degradeMs !== undefined ||
    returnPromises !== undefined ||
    promiseReturned !== undefined
  );
}
