/**
 * Sites are labels of hosts. They restrict who can win an election and who acknowledges a commit. The electorate,
 * promises and read quorums ignore them, so no guarantee depends on a label.
 */
import type { HostName, MemberName, SiteName } from "../../../domain/names.ts";
import type { ClusterState, SiteOrder } from "../state/state.ts";

type WithDurable = Pick<ClusterState, "durable">;

export function getSite({ durable }: WithDurable, host: HostName): SiteName | undefined {
  return durable.identities[host]?.site;
}

/**
 * Whether two hosts are in different sites. This is false if either has no site, so that no possible successor is lost
 * while an operator assigns sites one host at a time. Spec: SITE-1
 */
export function areInDifferentSites(state: WithDurable, a: HostName, b: HostName): boolean {
  const [first, second] = [getSite(state, a), getSite(state, b)];
  return first !== undefined && second !== undefined && first !== second;
}

/** The sites of these hosts, by default of all members, sorted. */
export function listSites(
  state: WithDurable,
  hosts: readonly HostName[] = Object.keys(state.durable.members),
): SiteName[] {
  return [...new Set(hosts.flatMap((host) => getSite(state, host) ?? []))].toSorted();
}

export function listSiteMembers(state: WithDurable, site: SiteName): MemberName[] {
  return Object.keys(state.durable.members).filter((name) => getSite(state, name) === site);
}

/** The current primary, or the last one. Its site is the active one. */
export function lastPrimary({ durable: { phase } }: WithDurable): MemberName {
  return "deposed" in phase ? phase.deposed : phase.primary;
}

/**
 * Whether a member is in the active site, which is that of the current or last primary. During a move to another site,
 * the old site stays active too, until the new primary was seen open. Spec: SITE-1
 */
export function isInActiveSite(state: WithDurable, name: MemberName): boolean {
  const last = lastPrimary(state);
  if (!areInDifferentSites(state, name, last)) return true;
  const { reigns } = state.durable;
  const lastOpened = reigns.at(-1)?.member === last ? reigns.findLast(({ opened }) => opened) : undefined;
  return lastOpened !== undefined && getSite(state, lastOpened.member) === getSite(state, name);
}

/** What an operator has requested about the next primary. */
export interface PrimaryRequest {
  target?: MemberName | null;
  toSite?: SiteOrder;
}

/** Whether a member's site lets it become the primary. Spec: SITE-1 */
export function mayWin(state: WithDurable, name: MemberName, { target, toSite }: PrimaryRequest = {}): boolean {
  if (toSite) return getSite(state, name) === toSite.site;
  return Boolean(target) || state.durable.settings.siteFailover === "automatic" || isInActiveSite(state, name);
}

/**
 * Returns those of `names` that a switch without a target may choose. It leaves the active site only if no member there
 * is available and `siteFailover` allows it. Spec: SITE-1
 */
export function nearestTargets(state: WithDurable, names: readonly MemberName[]): MemberName[] {
  const local = names.filter((name) => isInActiveSite(state, name));
  return local.length > 0 ? local : names.filter((name) => mayWin(state, name));
}
