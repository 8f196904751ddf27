/** Agents of the previous release, as the coordinator sees them. They run today's machine, without what its protocol adds. */
import type { Reply } from "#shared/domain/messages.ts";

/** Such an agent refuses a whole reply that has an unknown field. */
export function isUnreadable({ routes, hasOldAgents, serverKeys }: Reply): boolean {
  return routes.some((route) => "isAsync" in route) || hasOldAgents !== undefined || serverKeys !== undefined;
}
