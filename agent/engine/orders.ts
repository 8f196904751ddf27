/** What the member's state machine has made of its server, for the comparison in `conditions.ts`. */
import type { MemberState } from "#shared/core/member/state.ts";
import { isSynced } from "#shared/core/member/sync.ts";
import type { Endpoint, SyncSet } from "#shared/domain/messages.ts";

export interface Orders {
  /** The server of an `unfounded` member belongs to its owner. `replica`: every closed one. */
  role: "unfounded" | "primary" | "replica";
  /** Whether a freeze was carried out, and no `follow` has ended it. */
  isFrozen: boolean;
  /** The server that a replica was told to follow last; null for a primary, and while it is frozen. */
  upstream: Endpoint | null;
  /** The set that the server was seen to use; null if the member never got one. */
  sync: SyncSet | null;
  isMaintenance: boolean;
}

/** The orders at the moment of the call; null while the agent itself is changing its server. */
export type OrdersNow = () => Orders | null;

export const UNFOUNDED: Orders = {
  role: "unfounded",
  isFrozen: false,
  upstream: null,
  sync: null,
  isMaintenance: false,
};

/** Null during a task, a switch's session block, and until a new sync set is in force. Spec: WATCH-2 */
export function ordersOf(state: MemberState): Orders | null {
  const { durable, live, phase } = state;
  if (phase.kind === "observing") return UNFOUNDED;
  if (phase.kind === "opening" || phase.kind === "fencing" || phase.running !== null) return null;
  if ((phase.kind === "open" && phase.sessionBlock !== null) || durable.isDamaged) return null;
  const hasSet = durable.syncSet.version > 0;
  if (hasSet && !isSynced(state)) return null;
  const isReplica = phase.kind === "closed";
  return {
    role: isReplica ? "replica" : "primary",
    isFrozen: isReplica && durable.frozenOp !== null && live.frozenOp !== null,
    upstream: isReplica && durable.frozenOp === null ? durable.upstream : null,
    sync: hasSet ? durable.syncSet : null,
    isMaintenance: durable.policy === "maintenance",
  };
}
