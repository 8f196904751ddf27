/** Lets the other members' agents admit this host's replication logins, before its own agent runs. Spec: HOSTS-4 */
import type { HostView } from "#shared/protocol/hosts.ts";
import { PeerLinks } from "./links.ts";
import { ANNOUNCE } from "./requests.ts";

const TIMEOUT_MS = 1_000;

/** Never rejects: the login that follows reports a member that has not admitted this host. */
export async function announceToMembers({ host: from, members, peerKey: key, engine }: HostView): Promise<void> {
  if (key === undefined || engine !== "postgres") return;
  const links = new PeerLinks(undefined);
  const targets = members.flatMap(({ member: to, agent: endpoint }) =>
    endpoint && to !== from ? [{ from, to, endpoint, key }] : [],
  );
  await Promise.allSettled(targets.map((target) => links.request(target, ANNOUNCE, { timeoutMs: TIMEOUT_MS })));
  links.close();
}
