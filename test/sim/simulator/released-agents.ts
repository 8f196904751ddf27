/** Agents of released versions, as their peers and the coordinator see them. They run today's machine, without what protocol 5 adds. */
import type { Poll, PromiseRequest, Reply } from "#shared/domain/messages.ts";

export function releasedPoll(poll: Poll, protocol: number): Poll {
  const { routedHosts: _, journal: _journal, outageMs: _outageMs, witnessed: _witnessed, ...known } = poll;
  const server = poll.server && { ...poll.server, health: { ...poll.server.health, ackWaitMs: undefined } };
  return { ...known, server, protocol };
}

/**
 * The request as it arrives between agents of these released protocol versions, or null if the giver rejects it. Without
 * `asker` no promise is a long one.
 */
export function toRequestFor(
  request: PromiseRequest,
  { asker, giver }: Record<"asker" | "giver", number | null | undefined>,
): PromiseRequest | null {
  if (!asker && !giver) return request;
  const { holder, epoch, bindsMs, continues } = request;
  return giver && continues !== undefined ? null : { holder, epoch, bindsMs };
}

/** A released agent refuses a whole reply that has an unknown field. */
export function isUnreadable(reply: Reply): boolean {
  const { returnPromises, promiseReturned, commands, routes, degradeMs, members, knownLocalEpoch } = reply;
  if (routes.some((route) => "prepareFor" in route || "round" in route)) return true;
  return (
    commands.some((command) => "mayDemote" in command || "isUrgent" in command || "stallMs" in command) ||
    [degradeMs, returnPromises, promiseReturned, members, knownLocalEpoch].some((field) => field !== undefined)
  );
}
