/** The remedy for each reason why a member cannot be elected. */
import type { MemberName } from "../../../domain/names.ts";
import type { Ineligible } from "../state/events.ts";
import { duplicateAgentRemedy } from "../../../domain/problems/members.ts";

const NO_REMEDY_NEEDED = (): string => "";
const recover = (member: MemberName): string => `Run \`datasource ${member} recover\`.`;
const startAgent = (member: MemberName): string => `Start the agent of ${member}, or its host.`;

const REMEDIES: Record<Ineligible, (member: MemberName) => string> = {
  "not-in-electorate": NO_REMEDY_NEEDED,
  "never-primary": (member) => `Run \`member set ${member} never-primary off\`.`,
  shunned: recover,
  offline: (member) => `Run \`datasource ${member} online\`.`,
  "failed-by-operator": recover,
  "identity-forked": (member) => duplicateAgentRemedy(member).text,
  "of-another-life": () => "If the coordinator's storage was restored from a backup, run `restored`.",
  "no-report": startAgent,
  silent: startAgent,
  "server-down": recover,
  "server-writable": NO_REMEDY_NEEDED,
  damaged: recover,
  "no-position": NO_REMEDY_NEEDED,
  "not-on-lineage": recover,
  "log-lost": recover,
  "log-unread": NO_REMEDY_NEEDED,
  "replicator-offline": (member) => `Run \`replicator ${member} online\`.`,
  "still-receiving": NO_REMEDY_NEEDED,
  "not-frozen": NO_REMEDY_NEEDED,
  "sync-unsettled": NO_REMEDY_NEEDED,
  "not-seen-since": NO_REMEDY_NEEDED,
};

/**
 * Returns what an operator can do, or an empty string if the reason goes away by itself. `lacksPrimary` means that the
 * member is a replica with no primary to follow, so `online` and `recover` would be refused.
 */
export function remedyForIneligible(why: Ineligible, member: MemberName, lacksPrimary: boolean): string {
  if (lacksPrimary && why === "offline") return `To make it the primary anyway, run \`failover to ${member}\`.`;
  if (lacksPrimary && REMEDIES[why] === recover)
    return `Once there is a primary, run \`datasource ${member} recover\`.`;
  return REMEDIES[why](member);
}
