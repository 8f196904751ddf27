/**
 * One exchange between the two coordinators of a dataservice: each learns the other's state, and the standby gets a
 * copy from the active one. This code only relays messages. Each coordinator evaluates them itself
 * (shared/core/cluster/coordinators/standby.ts).
 */
import { mirrorPair, type StandbyPair } from "#shared/domain/standby.ts";
import type { Side } from "#shared/protocol/copies.ts";
import type { CopyClient } from "./client.ts";

/** One value for each coordinator, named as in `StandbyPair`. */
export type PerCoordinator<T> = Record<"own" | "other", T>;

export async function fetchSides(
  { own, other }: PerCoordinator<CopyClient>,
  name: string,
): Promise<PerCoordinator<Side | null>> {
  const sides = await Promise.all([own.getSide(name), other.getSide(name)]);
  return { own: sides[0], other: sides[1] };
}

/**
 * Tells each coordinator the other's role, and then copies changes from the active one to the standby. It waits up to
 * `waitMs` for a change. Returns false, without copying, unless one is active and the other is its standby.
 */
export async function exchange(
  clients: PerCoordinator<CopyClient>,
  {
    name,
    pair,
    sides,
    waitMs,
  }: { name: string; pair: StandbyPair; sides: PerCoordinator<Side | null>; waitMs: number },
): Promise<boolean> {
  const own = sides.own && (await clients.own.putPair(name, { pair, other: sides.other }));
  const other = sides.other && (await clients.other.putPair(name, { pair: mirrorPair(pair), other: own }));
  const updated = { own, other };
  const [from, to] = own?.role === "deciding" ? (["own", "other"] as const) : (["other", "own"] as const);
  const follower = updated[to] ?? { role: "superseded", cursor: "" };
  if (pair.isEnded || updated[from]?.role !== "deciding" || follower.role !== "superseded") return false;
  // The active one must know the other's last changes before the copy replaces them. Spec: STANDBY-6
  if (to === "other" && other?.changes) await clients.own.putPair(name, { pair, other });
  const copy = await clients[from].getCopy(name, follower.cursor, waitMs);
  if (copy.cursor === follower.cursor) return true;
  const { cursor } = await clients[to].putCopy(copy, "follow");
  // A standby of a newer version keeps no cursor, so its next request would get a whole copy without waiting for a change.
  if (cursor === "" && waitMs > 0) await clients[from].getCopy(name, copy.cursor, waitMs);
  return true;
}

/**
 * Returns the id for a new pairing of coordinator and standby. It is higher than the id of any pairing that these
 * coordinators have stored.
 */
export function nextPairId(...sides: (Side | null)[]): number {
  return Math.max(Date.now(), ...sides.map((side) => (side?.pair?.id ?? 0) + 1));
}
