/**
 * Sites are labels of hosts. They narrow who wins an election and who acknowledges a commit. Electorate, promises and read quorums
 * ignore them, so no guarantee rests on a label.
 */
import type { HostName, MemberName, SiteName } from "../../domain/names.ts";
import type { ClusterState, SiteOrder } from "./state.ts";

type Stored = Pick<ClusterState, "durable">;

export function siteOf({ durable }: Stored, host: HostName): SiteName | undefined {
  return durable.identities[host]?.site;
}

/** A host without a site is apart from none, so labelling hosts one by one takes no successor away. */
export function areApart(state: Stored, a: HostName, b: HostName): boolean {
  const [first, second] = [siteOf(state, a), siteOf(state, b)];
  return first !== undefined && second !== undefined && first !== second;
}

/** The sites of these hosts, by default of all members, sorted. */
export function sitesOf(state: Stored, hosts: readonly HostName[] = Object.keys(state.durable.members)): SiteName[] {
  return [...new Set(hosts.flatMap((host) => siteOf(state, host) ?? []))].toSorted();
}

export function membersIn(state: Stored, site: SiteName): MemberName[] {
  return Object.keys(state.durable.members).filter((name) => siteOf(state, name) === site);
}

/** The present or the last primary. Its site is the active one. */
export function lastPrimary({ durable: { phase } }: Stored): MemberName {
  return "deposed" in phase ? phase.deposed : phase.primary;
}

/** Until a primary in another site was seen open, the site that it was to leave is active too. */
export function isInActiveSite(state: Stored, name: MemberName): boolean {
  const last = lastPrimary(state);
  if (!areApart(state, name, last)) return true;
  const { reigns } = state.durable;
  const left = reigns.at(-1)?.member === last ? reigns.findLast(({ opened }) => opened) : undefined;
  return left !== undefined && siteOf(state, left.member) === siteOf(state, name);
}

/** What an operator has said about the next primary. */
export interface Wish {
  target?: MemberName | null;
  toSite?: SiteOrder;
}

/** Whether a member's site lets it become the primary. Spec: SITE-1 */
export function mayWin(state: Stored, name: MemberName, { target, toSite }: Wish = {}): boolean {
  if (toSite) return siteOf(state, name) === toSite.site;
  return Boolean(target) || state.durable.settings.siteFailover === "automatic" || isInActiveSite(state, name);
}

/** Those of `names` that a switch without a target may go to. It leaves the site only if it may and must. Spec: SITE-1 */
export function nearestTargets(state: Stored, names: readonly MemberName[]): MemberName[] {
  const local = names.filter((name) => isInActiveSite(state, name));
  return local.length > 0 ? local : names.filter((name) => mayWin(state, name));
}
