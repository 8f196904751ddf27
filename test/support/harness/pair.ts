/** The pair that the README recommends, as `create --production --timing economy` makes it. */
import type { Settings } from "#shared/domain/settings.ts";
import { TIMINGS } from "#shared/domain/timing.ts";

/** The time to a coordinator on the internet and back. */
export const COORDINATOR_ROUND_TRIP_MS = 100;
export const PAIR_SYNC = { k: 1, onLoss: "degrade" } as const;

/** The options for `stage.cluster`. */
export function pairOptions(settings: Partial<Settings> = {}) {
  const create = { durability: "sync", sync: PAIR_SYNC, settings: { ...TIMINGS.economy, ...settings } } as const;
  return { count: 2, create, roundTripMs: COORDINATOR_ROUND_TRIP_MS } as const;
}
