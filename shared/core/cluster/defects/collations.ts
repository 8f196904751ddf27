/**
 * Detects collation mismatches. An index is sorted by the version of the collation that built it, so a server with
 * another version misses rows in it.
 *
 * A server that starts with another library can serve readers until its profile has been read, which is requested at
 * once. Without the coordinator, its health check for readers does not know of the mismatch. Spec: DEFECT-5
 */
import { isDifferenceAllowed } from "../../../domain/differences.ts";
import type { MemberName } from "../../../domain/names.ts";
import { type Problem, buildProblem } from "../../../domain/problems/declare.ts";
import { DIFFERENCE_PROBLEMS } from "../../../domain/problems/differences.ts";
import { knownProfile } from "../members/profiles.ts";
import { lastPrimary } from "../members/sites.ts";
import type { ClusterState } from "../state/state.ts";
import type { IndexCollation } from "../../../domain/messages.ts";

type Mismatch = IndexCollation & { built: string; isPrimaryAlike: boolean };

/** Returns at most one problem, which names the member's first mismatched collation. */
export function collationProblems(state: ClusterState, member: MemberName): Problem[] {
  return describeMismatches(state, member, listMismatches(state, member));
}

/** The same without the mismatches that the primary shares, because with those a member answers as the primary does. */
export function unsharedCollationProblems(state: ClusterState, member: MemberName): Problem[] {
  const unshared = listMismatches(state, member).filter(({ isPrimaryAlike }) => !isPrimaryAlike);
  return describeMismatches(state, member, unshared);
}

function listMismatches(state: ClusterState, member: MemberName): Mismatch[] {
  const own = knownProfile(state, member).collations;
  if (own.length === 0) return [];
  const primary = lastPrimary(state);
  const onPrimary = ({ database, collation }: IndexCollation): IndexCollation | undefined =>
    knownProfile(state, primary).collations.find((each) => each.database === database && each.collation === collation);
  return own
    .filter(
      ({ locale }) => !isDifferenceAllowed(state.durable.settings.allowedDifferences, `collation:${locale}`, [member]),
    )
    .map((each) => {
      const primaryVersion = onPrimary(each)?.actual;
      // If PostgreSQL has recorded no version, assume that the indexes were built with the primary's version.
      const built = each.built ?? primaryVersion ?? each.actual;
      return Object.assign({}, each, { built, isPrimaryAlike: primaryVersion === each.actual });
    })
    .filter(({ built, actual }) => built !== actual)
    .toSorted((a, b) => Number(a.isPrimaryAlike) - Number(b.isPrimaryAlike));
}

function describeMismatches(state: ClusterState, member: MemberName, [first, ...rest]: Mismatch[]): Problem[] {
  if (!first) return [];
  const others = [...new Set(rest.map(({ database }) => database))].filter((name) => name !== first.database);
  const facts = { ...first, member, primary: lastPrimary(state), others };
  return [buildProblem(DIFFERENCE_PROBLEMS, "collation-mismatch", facts)];
}
