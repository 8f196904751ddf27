/** The remedy for each reason why a member cannot be elected. */
import type { MemberName } from "../../../domain/names.ts";
import type { Ineligible } from "../events.ts";
import { endFork } from "../../../domain/problems/members.ts";

const BY_ITSELF = (): string => "";
const recover = (member: MemberName): string => `Run \`datasource ${member} recover\`.`;
const startAgent = (member: MemberName): string => `Start the agent of ${member}, or its host.`;

const REMEDIES: Record<Ineligible, (member: MemberName) => string> = {
  "not-in-electorate": BY_ITSELF,
  "never-primary": (member) => `Run \`member set ${member} never-primary off\`.`,
  shunned: recover,
  offline: (member) => `Run \`datasource ${member} online\`.`,
  "failed-by-operator": recover,
  "identity-forked": (member) => endFork(member).text,
  "of-another-life": () => "If the coordinator's storage was restored from a backup, run `restored`.",
  "no-report": startAgent,
  silent: startAgent,
  "server-down": recover,
  "server-writable": BY_ITSELF,
  damaged: recover,
  "no-position": BY_ITSELF,
  "not-on-lineage": recover,
  "log-lost": recover,
  "log-unread": BY_ITSELF,
  "replicator-offline": (member) => `Run \`replicator ${member} online\`.`,
  "still-receiving": BY_ITSELF,
  "not-frozen": BY_ITSELF,
  "sync-unsettled": BY_ITSELF,
  "not-seen-since": BY_ITSELF,
};

/**
 * Returns what an operator can do, or an empty string if the reason goes away by itself. `lacksPrimary` means that the
 * member is a replica with no primary to follow, so `online` and `recover` would be refused.
 */
export function remedyFor(why: Ineligible, member: MemberName, lacksPrimary: boolean): string {
  if (lacksPrimary && why === "offline") return `To make it the primary anyway, run \`failover to ${member}\`.`;
  if (lacksPrimary && REMEDIES[why] === recover)
    return `Once there is a primary, run \`datasource ${member} recover\`.`;
  return REMEDIES[why](member);
}
