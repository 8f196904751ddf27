/** Refuses commands that would leave too few replicas to acknowledge synchronous commits. */
import type { MemberName } from "../../../domain/names.ts";
import { activePrimary, streamsFrom } from "../members/datasources.ts";
import { type ClusterResponse, refused } from "../state/responses.ts";
import type { ClusterState } from "../state/state.ts";
import { computeDefaultPolicy, hasDefaultDurability, listCountedMembers } from "./default.ts";
import { eligibleAcknowledgers } from "./sync-sets.ts";

/**
 * Returns a refusal if synchronous commits would hang without the member `name`. Returns null if enough replicas remain,
 * or `degrade` lets commits continue.
 */
export function refuseIfAcknowledgerNeeded(state: ClusterState, name: MemberName): ClusterResponse | null {
  const { dataservice, durability, members, syncPolicy } = state.durable;
  if (durability !== "sync" || syncPolicy.onLoss === "degrade") return null;
  const primary = activePrimary(state);
  const remaining =
    primary === null
      ? Object.values(members).filter((other) => other.name !== name && !other.neverPrimary).length - 1
      : eligibleAcknowledgers(state, primary, []).filter((other) => other !== name).length;
  if (remaining >= syncPolicy.k) return null;
  return refused(
    "wrong-state",
    `each commit in '${dataservice}' waits for ${syncPolicy.k} replica${syncPolicy.k === 1 ? "" : "s"}, and without '${name}' there would be ${remaining}: add or recover another member first, or \`set durability\``,
  );
}

/** The same for a member that is no longer to be promoted. The default durability then follows the others. */
export function refuseIfAcknowledgerLeaves(state: ClusterState, name: MemberName): ClusterResponse | null {
  const { onLoss } = computeDefaultPolicy(listCountedMembers(state).filter((other) => other !== name).length);
  return hasDefaultDurability(state) && onLoss === "degrade" ? null : refuseIfAcknowledgerNeeded(state, name);
}

/**
 * Whether commits would hang while this member is replaced by a clone. A replica whose applier has failed still
 * receives and acknowledges commits, so it may be the last one that does.
 */
export function isLastAcknowledger(state: ClusterState, name: MemberName): boolean {
  const primary = activePrimary(state);
  return primary !== null && streamsFrom(state, name, primary) && refuseIfAcknowledgerNeeded(state, name) !== null;
}

/**
 * Returns the sync policy if `recover` or `provision` would refuse to clone this member because commits would hang;
 * otherwise an empty object. The advice shown to operators must mention that refusal.
 */
export function repairFacts(
  state: ClusterState,
  name: MemberName,
  how: "recover" | "provision",
): { syncK?: number; syncOnLoss?: string } {
  const { members, syncPolicy } = state.durable;
  const isRefused =
    how === "recover"
      ? isLastAcknowledger(state, name)
      : members[name]?.state === "online" && refuseIfAcknowledgerNeeded(state, name) !== null;
  return isRefused ? { syncK: syncPolicy.k, syncOnLoss: syncPolicy.onLoss } : {};
}
