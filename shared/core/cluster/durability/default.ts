/**
 * The default durability is `sync 1`, and follows the number of members. Commits of a single member are local. Those of
 * a pair continue without the replica (`degrade`), because its loss would otherwise be an outage. From three members
 * on they wait (`block`).
 *
 * A member counts once it has caught up, so no commit waits for a clone. It stops counting only by an operator's
 * decision, never by an outage. Spec: SYNC-16
 */
import type { MemberName } from "../../../domain/names.ts";
import { emit, setMember, type StepContext } from "../state/context.ts";
import { activePrimary, isPossibleSuccessor, streamsFrom } from "../members/datasources.ts";
import { isCloseBehind } from "../members/replication.ts";
import type { ClusterState, SyncPolicy } from "../state/state.ts";

type Stored = Pick<ClusterState, "durable">;

const MIN_MEMBERS_TO_BLOCK = 3;

export function hasDefaultDurability({ durable }: Stored): boolean {
  return durable.durability === "sync" && durable.syncPolicy.isDefault === true;
}

/** The members that have caught up once, and may be promoted. */
export function listCountedMembers({ durable }: Stored): MemberName[] {
  return Object.values(durable.members).flatMap(({ name, hasCaughtUp, neverPrimary }) =>
    hasCaughtUp && !neverPrimary ? name : [],
  );
}

export function computeDefaultPolicy(count: number): SyncPolicy {
  return { k: 1, onLoss: count >= MIN_MEMBERS_TO_BLOCK ? "block" : "degrade", isDefault: true };
}

/** Whether the default expects no replica to acknowledge, because none has caught up yet. */
export function areCommitsLocal(state: Stored): boolean {
  return hasDefaultDurability(state) && listCountedMembers(state).length < 2;
}

/** Records which members have caught up, and adapts the default durability to their number. */
export function followMembers(ctx: StepContext): void {
  const primary = activePrimary(ctx);
  if (primary === null) return;
  for (const { name, hasCaughtUp } of Object.values(ctx.durable.members)) {
    if (hasCaughtUp) continue;
    const isCurrent = isPossibleSuccessor(ctx, name) && streamsFrom(ctx, name, primary) && isCloseBehind(ctx, name);
    if (name === primary || isCurrent) setMember(ctx, name, { hasCaughtUp: true });
  }
  if (!hasDefaultDurability(ctx)) return;
  const count = listCountedMembers(ctx).length;
  const syncPolicy = computeDefaultPolicy(count);
  if (syncPolicy.onLoss === ctx.durable.syncPolicy.onLoss) return;
  ctx.durable = { ...ctx.durable, syncPolicy };
  emit(ctx, { kind: "durability-adapted", count, onLoss: syncPolicy.onLoss });
}
