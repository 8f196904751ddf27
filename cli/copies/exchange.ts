/**
 * One exchange between the two coordinators of a dataservice: each hears of the other, and the one that does not decide gets
 * a copy. This only carries messages. Each coordinator judges them itself (shared/core/cluster/identity/standby.ts).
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

/** Returns whether one of the two follows the other. Then it has waited up to `waitMs` for a change to copy. */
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

/** The `id` of a pair that is to replace those of these sides. */
export function nextPairId(...sides: (Side | null)[]): number {
  return Math.max(Date.now(), ...sides.map((side) => (side?.pair?.id ?? 0) + 1));
}
