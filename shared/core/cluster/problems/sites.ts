/** The view of the sites, and the problems of hosts that are placed badly. Spec: SITE-6 */
import type { HostName, MemberName, SiteName } from "../../../domain/names.ts";
import { type Problem, buildProblem } from "../../../domain/problems/declare.ts";
import { SITE_PROBLEMS } from "../../../domain/problems/disasters.ts";
import { activePrimary } from "../members/datasources.ts";
import { matchesSyncSite } from "../members/placement.ts";
import { lastPrimary, listSiteMembers, getSite, listSites } from "../members/sites.ts";
import type { ClusterState } from "../state/state.ts";

export interface SiteView {
  name: SiteName;
  isActive: boolean;
  members: MemberName[];
  routers: HostName[];
}

/**
 * Where the coordinator runs: the name of a site, `null` for a platform outside all sites, or `""` if that is not
 * configured.
 */
export type CoordinatorSite = string | null;

/** Builds the `sites` field of the status. Returns undefined for a dataservice without sites. */
export function siteViews(state: ClusterState): { sites: SiteView[] } | undefined {
  const { identities, members } = state.durable;
  const hosts = Object.keys(identities);
  const sites = listSites(state, hosts).map((name) => ({
    name,
    isActive: name === getSite(state, lastPrimary(state)),
    members: listSiteMembers(state, name),
    routers: hosts.filter((host) => getSite(state, host) === name && !Object.hasOwn(members, host)),
  }));
  return sites.length === 0 ? undefined : { sites };
}

/**
 * Reports replicas that may acknowledge commits although `syncSite` excludes their site. It checks every sync set that
 * may have acknowledged a commit, not just the newest.
 */
export function syncSiteProblem(state: ClusterState): Problem | null {
  const {
    durability,
    syncSets,
    settings: { syncSite },
  } = state.durable;
  const primary = activePrimary(state);
  if (primary === null || durability !== "sync") return null;
  const names = syncSets.flatMap((set) => (set.primary === primary ? set.members.map(({ name }) => name) : []));
  const members = [...new Set(names)].filter((name) => !matchesSyncSite(state, primary, name));
  return members.length === 0 ? null : buildProblem(SITE_PROBLEMS, "sync-site-unmet", { primary, syncSite, members });
}

/**
 * Evaluates how members and coordinator are spread over the sites. `findings` are problems that defeat the purpose of a
 * setting that the operator has chosen. `warnings` are drawbacks of a placement that may be intended.
 */
export function evaluatePlacement(
  state: ClusterState,
  coordinatorSite: CoordinatorSite,
): { findings: Problem[]; warnings: Problem[] } {
  const { members, settings, durability, syncPolicy } = state.durable;
  const [findings, warnings]: [Problem[], Problem[]] = [[], []];
  const sites = listSites(state);
  const unlabelled = Object.keys(members).filter((name) => getSite(state, name) === undefined);
  if (sites.length > 0 && unlabelled.length > 0)
    findings.push(buildProblem(SITE_PROBLEMS, "site-missing", { members: unlabelled }));
  if (durability !== "sync" && settings.syncSite !== "any")
    findings.push(buildProblem(SITE_PROBLEMS, "sync-site-unused", { syncSite: settings.syncSite }));
  for (const empty of listSites(state, Object.keys(state.durable.identities)))
    if (!sites.includes(empty)) warnings.push(buildProblem(SITE_PROBLEMS, "site-without-members", { site: empty }));
  const site = getSite(state, lastPrimary(state));
  if (sites.length < 2 || site === undefined) return { findings, warnings };

  const isAutomatic = settings.siteFailover === "automatic";
  const siteLossList = isAutomatic ? findings : warnings;
  if (coordinatorSite === "") warnings.push(buildProblem(SITE_PROBLEMS, "coordinator-site-unknown", {}));
  else if (coordinatorSite === site)
    siteLossList.push(buildProblem(SITE_PROBLEMS, "coordinator-in-active-site", { site }));
  else if (coordinatorSite !== null && sites.includes(coordinatorSite))
    (isAutomatic ? warnings : findings).push(
      buildProblem(SITE_PROBLEMS, "coordinator-in-passive-site", { site: coordinatorSite }),
    );

  if (durability !== "sync") return { findings, warnings };
  const { k, onLoss } = syncPolicy;
  const electable = Object.keys(members).filter((name) => !members[name]?.neverPrimary);
  const local = electable.filter((name) => getSite(state, name) === site);
  if (settings.syncSite !== "remote" && local.length > k)
    (settings.syncSite === "any" ? findings : siteLossList).push(
      buildProblem(SITE_PROBLEMS, "sync-in-one-site", { site, isChosen: settings.syncSite === "local" }),
    );
  if (onLoss === "block" && electable.length - local.length <= k)
    siteLossList.push(buildProblem(SITE_PROBLEMS, "too-few-outside-site", { site, k }));
  return { findings, warnings };
}
