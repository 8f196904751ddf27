/**
 * One exchange between the two coordinators of a dataservice: each learns the other's state, and the standby gets a
 * copy from the active one. This code only relays messages. Each coordinator evaluates them itself
 * (shared/core/cluster/identity/standby.ts).
 */
import { mirrored, type Pair } from "#shared/domain/standby.ts";
import type { Side } from "#shared/protocol/copies.ts";
import type { CopyClient } from "./client.ts";

/** One value for each coordinator, named as in `Pair`. */
export type Both<T> = Record<"own" | "other", T>;

export async function sidesOf({ own, other }: Both<CopyClient>, name: string): Promise<Both<Side | null>> {
  const sides = await Promise.all([own.side(name), other.side(name)]);
  return { own: sides[0], other: sides[1] };
}

/**
 * Returns whether one coordinator follows the other. If so, the call has waited up to `waitMs` for a change to copy.
 */
export async function exchange(
  clients: Both<CopyClient>,
  { name, pair, sides, waitMs }: { name: string; pair: Pair; sides: Both<Side | null>; waitMs: number },
): Promise<boolean> {
  const own = sides.own && (await clients.own.tell(name, { pair, other: sides.other }));
  const other = sides.other && (await clients.other.tell(name, { pair: mirrored(pair), other: own }));
  const told = { own, other };
  const [from, to] = own?.role === "deciding" ? (["own", "other"] as const) : (["other", "own"] as const);
  const follower = told[to] ?? { role: "superseded", cursor: "" };
  if (pair.isEnded || told[from]?.role !== "deciding" || follower.role !== "superseded") return false;
  const copy = await clients[from].give(name, follower.cursor, waitMs);
  if (copy.cursor !== follower.cursor) await clients[to].take(copy, "follow");
  return true;
}

/** Returns an `id` for a new pair that is higher than the ids of the pairs on these sides. */
export function nextPairId(...sides: (Side | null)[]): number {
  return Math.max(Date.now(), ...sides.map((side) => (side?.pair?.id ?? 0) + 1));
}
