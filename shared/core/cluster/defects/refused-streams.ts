/** Detects a server that would refuse the other members' next replication connections. Spec: REACH-4 */
import type { MemberName } from "../../../domain/names.ts";
import { buildProblem, type Problem } from "../../../domain/problems/declare.ts";
import { STREAM_PROBLEMS } from "../../../domain/problems/streams.ts";
import { activePrimary } from "../members/datasources.ts";
import { findRefusal, listRefusedMembers } from "../members/reach.ts";
import type { ClusterState } from "../state/state.ts";

/** Returns null for a member that is `never-primary`, because nobody will stream from it. */
export function refusedStreamsProblem(state: ClusterState, member: MemberName): Problem | null {
  const [refused, primary] = [listRefusedMembers(state, member), activePrimary(state)];
  const refusal = refused[0] === undefined ? null : findRefusal(state, refused[0], member);
  if (refusal === null || (state.durable.members[member]?.neverPrimary && member !== primary)) return null;
  const { detail: said, remedy: advice = "", names = [] } = refusal;
  return buildProblem(STREAM_PROBLEMS, "replication-refused", { member, primary, refused, said, advice, names });
}
