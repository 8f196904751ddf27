/**
 * A synchronous primary acknowledges no commit until a replica streams from it. To shorten the outage, its replicas
 * connect while it is still being promoted.
 */
import { isInRecovery } from "../../../domain/messages.ts";
import type { MemberName } from "../../../domain/names.ts";
import { isPossibleSuccessor } from "../members/datasources.ts";
import { usesAssignedSet } from "../durability/sync-sets.ts";
import { isDemoted } from "../operations/demotion.ts";
import type { ClusterState } from "../state/state.ts";
import { hasUnappliedLog } from "./candidates.ts";

/** Whether this replica should already follow the successor, which is not open yet. Spec: CHOOSE-12 */
export function shouldFollowEarly(state: ClusterState, name: MemberName): boolean {
  const { phase, plan, durability, syncTold } = state.durable;
  if (durability !== "sync" || phase.kind !== "reigning" || phase.opened || phase.how !== "promote") return false;
  const [successor, own] = [phase.primary, name].map((each) => state.live.hosts[each]?.poll.server);
  if (!successor || !isInRecovery(own?.report)) return false;
  const isDemotedPrimary = plan?.kind === "switch" && plan.primary === name && isDemoted(state);
  if (!isPossibleSuccessor(state, name) && !isDemotedPrimary) return false;
  // On MariaDB and MySQL, applying the sync set creates the account that an acknowledging replica logs in with.
  if (!usesAssignedSet(state, phase.primary)) return false;
  // The successor must have applied all its log first: a MariaDB server refuses a replica that has applied more
  // transactions than the server itself. Spec: CHOOSE-12
  return syncTold[phase.primary]?.members.includes(name) === true && !hasUnappliedLog(successor);
}
