/** Lets the other members' agents admit this host's replication logins, before its own agent runs. Spec: HOSTS-4 */
import type { HostView } from "#shared/protocol/hosts.ts";
import { PeerLinks } from "./links.ts";
import { ANNOUNCE } from "./requests.ts";
import type { PeerTarget } from "./signed-request.ts";

const TIMEOUT_MS = 3_000;

/** Returns the agents of the other members, as far as the coordinator knows their addresses. */
export function listOtherAgents({ host: from, members, peerKey: key }: HostView): PeerTarget[] {
  return members.flatMap(({ member: to, agent: endpoint }) =>
    endpoint && to !== from ? [{ from, to, endpoint, key }] : [],
  );
}

/** Never rejects: the login that follows reports a member that has not admitted this host. */
export async function announceToMembers(view: HostView): Promise<void> {
  const links = new PeerLinks(undefined);
  await Promise.allSettled(
    listOtherAgents(view).map((peer) => links.request(peer, ANNOUNCE, { timeoutMs: TIMEOUT_MS })),
  );
  links.close();
}
