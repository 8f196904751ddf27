/** Detects members whose tokens are revoked, and members that no other member can connect to. */
import { hostAndPort, type MemberName } from "../../../domain/names.ts";
import { type Problem, buildProblem } from "../../../domain/problems/declare.ts";
import { MEMBER_PROBLEMS } from "../../../domain/problems/members.ts";
import { hasReported, activePrimary, streamsFrom } from "../members/datasources.ts";
import { isBarred } from "../identity/barred-hosts.ts";
import { isMemberUnreachable, findReachResult } from "../members/reach.ts";
import type { ClusterState } from "../state/state.ts";

/**
 * Reports the members that are shut out (barred) because their last token was revoked. A replaced member is barred too
 * until its new host reports, but it has a valid token. The `hasReported` check leaves such a member out. Spec: TOKEN-5
 */
export function revokedProblems(state: ClusterState): Problem[] {
  return Object.keys(state.durable.members)
    .filter((member) => isBarred(state, member) && hasReported(state, member))
    .map((member) =>
      buildProblem(MEMBER_PROBLEMS, "token-revoked", { member, isPrimary: member === activePrimary(state) }),
    );
}

/**
 * Reports a replica that streams from the primary, but to whose server no other member can connect. A replica that does
 * not stream either is cut off, and has another problem already. Spec: REACH-1
 */
export function unreachableProblem(state: ClusterState, member: MemberName): Problem | null {
  const primary = activePrimary(state);
  const endpoint = state.durable.members[member]?.endpoint;
  if (primary === null || !endpoint || !streamsFrom(state, member, primary) || !isMemberUnreachable(state, member))
    return null;
  // A host that has died is unreachable too, until its silence shows. So it must have polled since the attempts fail.
  const { hosts } = state.live;
  const failingSinceAt = (hosts[primary]?.handledAt ?? 0) - (findReachResult(state, primary, member)?.forMs ?? 0);
  if ((hosts[member]?.handledAt ?? 0) < failingSinceAt) return null;
  const address = hostAndPort(endpoint.host, endpoint.port);
  const unresolvedOn = Object.keys(state.durable.members).filter(
    (from) => findReachResult(state, from, member)?.isUnresolved,
  );
  return buildProblem(MEMBER_PROBLEMS, "unreachable", {
    member,
    address,
    ...(unresolvedOn.length > 0 && { unresolvedOn }),
  });
}
