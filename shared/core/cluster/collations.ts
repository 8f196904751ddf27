/**
 * Detects collation mismatches. An index is sorted by the version of the collation that built it, so a server with
 * another version misses rows in it.
 *
 * A server that starts with another library can serve readers until its profile has been read, which is requested at
 * once. Without the coordinator, its health check for readers does not know of the mismatch. Agents before protocol
 * version 6 report no collations. Spec: DEFECT-5
 */
import { isDifferenceAllowed } from "../../domain/differences.ts";
import type { MemberName } from "../../domain/names.ts";
import { type Problem, buildProblem } from "../../domain/problems/declare.ts";
import { DIFFERENCE_PROBLEMS } from "../../domain/problems/differences.ts";
import type { IndexCollation } from "../../domain/server-profile.ts";
import { knownProfile } from "./profiles.ts";
import { lastPrimary } from "./sites.ts";
import type { ClusterState } from "./state.ts";

/** Returns at most one problem, which names the member's first mismatched collation. */
export function collationProblems(state: ClusterState, member: MemberName): Problem[] {
  const own = knownProfile(state, member).collations;
  if (own.length === 0) return [];
  const primary = lastPrimary(state);
  const onPrimary = ({ database, collation }: IndexCollation): IndexCollation | undefined =>
    knownProfile(state, primary).collations.find((each) => each.database === database && each.collation === collation);
  const [first, ...rest] = own
    .filter(
      ({ locale }) => !isDifferenceAllowed(state.durable.settings.allowedDifferences, `collation:${locale}`, [member]),
    )
    // If PostgreSQL has recorded no version, assume that the indexes were built with the primary's version.
    .map((each) => Object.assign({}, each, { built: each.built ?? onPrimary(each)?.actual ?? each.actual }))
    .filter(({ built, actual }) => built !== actual);
  if (!first) return [];
  const primaryVersion = onPrimary(first)?.actual ?? first.built;
  const others = [...new Set(rest.map(({ database }) => database))].filter((name) => name !== first.database);
  const facts = { ...first, member, primary, others, isPrimaryAlike: primaryVersion === first.actual };
  return [buildProblem(DIFFERENCE_PROBLEMS, "collation-mismatch", facts)];
}
