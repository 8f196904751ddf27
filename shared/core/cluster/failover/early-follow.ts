/** A synchronous primary acknowledges nothing before a replica streams from it. So its replicas connect while it is promoted. */
import { isInRecovery } from "../../../domain/messages.ts";
import type { MemberName } from "../../../domain/names.ts";
import { isPossibleSuccessor } from "../datasources.ts";
import { isSettled } from "../durability/sync-sets.ts";
import { isDemoted } from "../operations/demotion.ts";
import type { ClusterState } from "../state.ts";
import { hasToApply } from "./candidates.ts";

/** Whether this replica is to follow the successor, which is not open yet. Spec: CHOOSE-12 */
export function isFollowedEarly(state: ClusterState, name: MemberName): boolean {
  const { phase, plan, durability, syncTold } = state.durable;
  if (durability !== "sync" || phase.kind !== "reigning" || phase.opened || phase.how !== "promote") return false;
  const [successor, own] = [phase.primary, name].map((each) => state.live.hosts[each]?.poll.server);
  if (!successor || !isInRecovery(own?.report)) return false;
  const isPredecessor = plan?.kind === "switch" && plan.primary === name && isDemoted(state);
  if (!isPossibleSuccessor(state, name) && !isPredecessor) return false;
  // On MariaDB and MySQL the set brings the account with which a replica acknowledges.
  if (!isSettled(state, phase.primary)) return false;
  // MariaDB refuses a replica that has applied more than it has itself.
  return syncTold[phase.primary]?.members.includes(name) === true && !hasToApply(successor);
}
