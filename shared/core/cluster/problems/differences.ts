/** Reports how the members' configurations differ from the primary's. Spec: ALIKE-2 */
import { type Difference, formatDifference } from "../../../domain/differences.ts";
import type { MemberName } from "../../../domain/names.ts";
import { type Problem, buildProblem } from "../../../domain/problems/declare.ts";
import { DIFFERENCE_PROBLEMS } from "../../../domain/problems/differences.ts";
import { collationProblems } from "../defects/collations.ts";
import { isReporting, activePrimary } from "../members/datasources.ts";
import {
  differencesFor,
  isTransientDifference,
  isProfileReadable,
  areProfilesCurrent,
  knownProfile,
  type MemberDifference,
  owesProfile,
  profileWaitMs,
  unintendedDifferences,
} from "../members/profiles.ts";
import { lastPrimary } from "../members/sites.ts";
import type { ClusterState } from "../state/state.ts";

/** A problem shows the values of this many differences, and the names of all. */
const MAX_SHOWN = 4;

/**
 * Returns the problems of members whose configuration differs from the primary's. `failures` make `validate` fail, and
 * are problems in `ls`. `warnings` are shown only by `validate`.
 */
export function differenceProblems(state: ClusterState): { failures: Problem[]; warnings: Problem[] } {
  const found = { failures: [] as Problem[], warnings: [] as Problem[] };
  const primary = activePrimary(state);
  if (primary === null) return found;
  for (const { name: member, neverPrimary } of Object.values(state.durable.members)) {
    if (!isProfileReadable(state, member)) continue;
    const why = knownProfile(state, member).failure;
    if (why !== null) found.warnings.push(buildProblem(DIFFERENCE_PROBLEMS, "not-compared", { member, why }));
    found.failures.push(...collationProblems(state, member), ...listVersionProblems(state, { primary, member }));
    // After a configuration change, the known profile (server configuration) of the member or of the primary may be
    // stale. The comparison waits for the new one, for at most `profileWaitMs`.
    if (member === primary || isRereadPending(state, member)) continue;
    const all = unintendedDifferences(state, member).filter(
      (difference) => !isTransientDifference(state, member, difference),
    );
    const grave = all.filter(({ effect }) => effect !== "minor" && !neverPrimary);
    const slight = all.filter((difference) => !grave.includes(difference));
    if (grave.length > 0) found.failures.push(buildDifferenceProblem("members-differ", grave, { primary, member }));
    if (slight.length > 0)
      found.warnings.push(buildDifferenceProblem("members-differ-slightly", slight, { primary, member }));
  }
  return found;
}

/** PostgreSQL replicates only within a major version. Its profile's version has no dot, so it has no series here. */
function listVersionProblems(state: ClusterState, pair: { primary: MemberName; member: MemberName }): Problem[] {
  const findSeries = (name: MemberName) => /^\d+\.\d+/.exec(knownProfile(state, name).profile?.version ?? "")?.[0];
  const [version, primaryVersion] = [findSeries(pair.member), findSeries(pair.primary)];
  if (!version || !primaryVersion || version.localeCompare(primaryVersion, "en", { numeric: true }) >= 0) return [];
  return [buildProblem(DIFFERENCE_PROBLEMS, "replica-older", { ...pair, version, primaryVersion })];
}

function isRereadPending(state: ClusterState, member: MemberName): boolean {
  return !areProfilesCurrent(state, member) && state.live.at - state.live.profiles.askedAt < profileWaitMs(state);
}

function buildDifferenceProblem(
  code: "members-differ" | "members-differ-slightly",
  differences: readonly Difference[],
  pair: { primary: MemberName; member: MemberName },
): Problem {
  const first = differences.slice(0, MAX_SHOWN);
  const uniqueNames = (some: readonly Difference[]) => [...new Set(some.map(({ name }) => name))];
  return buildProblem(DIFFERENCE_PROBLEMS, code, {
    ...pair,
    shown: first.map((difference) => formatDifference(difference, pair)),
    names: uniqueNames(differences),
    further: uniqueNames(differences.slice(MAX_SHOWN)),
    refusesLogins: differences.some(({ effect }) => effect === "logins"),
  });
}

/**
 * Whether this member's agent was asked to read its server's configuration (its profile), and the result has not
 * arrived yet. An operator or a change causes such a request.
 */
export function isProfilePending(state: ClusterState, name: MemberName): boolean {
  const { profiles, at } = state.live;
  const wanted = Math.max(profiles.requested, ...Object.values(profiles.members).map(({ changed }) => changed));
  return owesProfile(state, name, wanted) && at - profiles.askedAt < profileWaitMs(state);
}

export interface DifferencesView {
  dataservice: string;
  primary: MemberName;
  allowed: string[];
  members: {
    member: MemberName;
    isPending: boolean;
    /** Why the member's profile is missing or out of date. It is empty if the profile is current. */
    unread: string;
    /** Null for the primary, and for a member that cannot be compared. */
    differences: (MemberDifference & { isPassing: boolean })[] | null;
    neverPrimary: boolean;
  }[];
}

export function differencesView(state: ClusterState): DifferencesView {
  const { dataservice, members, settings } = state.durable;
  const primary = lastPrimary(state);
  const withTransientFlag = (member: MemberName) =>
    differencesFor(state, member)?.map((each) =>
      Object.assign(each, { isPassing: isTransientDifference(state, member, each) }),
    );
  return {
    dataservice,
    primary,
    allowed: settings.allowedDifferences,
    members: Object.values(members).map(({ name: member, neverPrimary }) => ({
      member,
      neverPrimary,
      isPending: isProfilePending(state, member),
      unread: whyUnread(state, member),
      differences: member === primary ? null : (withTransientFlag(member) ?? null),
    })),
  };
}

function whyUnread(state: ClusterState, name: MemberName): string {
  if (!isReporting(state, name)) return "its agent is not reporting";
  if (state.live.hosts[name]?.poll.profile === undefined) return "its agent is too old to report the configuration";
  if (!isProfileReadable(state, name)) return "its server does not answer";
  const { failure, answered, profile } = knownProfile(state, name);
  return (
    failure ?? (profile === null || answered < state.live.profiles.requested ? "its agent has not read it yet" : "")
  );
}
