/** What an agent that only watches takes from a reply. Spec: FOUND-13 */
import type { Reply } from "#shared/domain/messages.ts";

/**
 * Its engine can do nothing to the server. But a member that has taken an order counts as founded, and would fence its server when
 * it is taken over. So the member's machine hears of none.
 */
export function withoutOrders(reply: Reply): Reply {
  const { config: _config, logNeeds: _logNeeds, diverged: _diverged, reach: _reach, ...rest } = reply;
  return { ...rest, commands: [], lease: null, leaseEnded: null, sync: null };
}
