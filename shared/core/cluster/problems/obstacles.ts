/** What makes a member electable again. */
import type { MemberName } from "../../../domain/names.ts";
import type { Ineligible } from "../events.ts";

const BY_ITSELF = (): string => "";
const recover = (member: MemberName): string => `Type \`datasource ${member} recover\`.`;
const startAgent = (member: MemberName): string => `Start the agent of ${member}, or its host.`;

/** For a member as which two agents report. */
export function endFork(member: MemberName): string {
  return `Shut the copy down and make sure that it does not start again. Then type \`datasource ${member} recover --force\`.`;
}

const REMEDIES: Record<Ineligible, (member: MemberName) => string> = {
  "not-in-electorate": BY_ITSELF,
  "never-primary": (member) => `Type \`member set ${member} never-primary off\`.`,
  shunned: recover,
  offline: (member) => `Type \`datasource ${member} online\`.`,
  "failed-by-operator": recover,
  "identity-forked": endFork,
  "of-another-life": () => "If the coordinator's storage was put back, type `restored`.",
  "no-report": startAgent,
  silent: startAgent,
  "server-down": recover,
  "server-writable": BY_ITSELF,
  damaged: recover,
  "no-position": BY_ITSELF,
  "not-on-lineage": recover,
  "log-lost": recover,
  "log-unread": BY_ITSELF,
  "still-receiving": BY_ITSELF,
  "not-frozen": BY_ITSELF,
  "sync-unsettled": BY_ITSELF,
  "not-seen-since": BY_ITSELF,
};

/**
 * What an operator can do about it; empty if it ends by itself. `lacksPrimary`: it is a replica, and there is no primary
 * that it could follow, so `online` and `recover` would be refused.
 */
export function remedyFor(why: Ineligible, member: MemberName, lacksPrimary: boolean): string {
  if (lacksPrimary && why === "offline") return `To make it the primary all the same, type \`failover to ${member}\`.`;
  if (lacksPrimary && REMEDIES[why] === recover)
    return `Once there is a primary, type \`datasource ${member} recover\`.`;
  return REMEDIES[why](member);
}
