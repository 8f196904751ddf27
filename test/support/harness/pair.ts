/** The pair that the README recommends, as `create --production --timing economy` makes it. */
import type { Settings } from "#shared/domain/settings.ts";
import { TIMINGS } from "#shared/domain/timing.ts";

/** The time to a coordinator on the internet and back. */
export const COORDINATOR_ROUND_TRIP_MS = 100;

/** The options for `stage.cluster`. */
export function pairOptions(settings: Partial<Settings> = {}) {
  const create = { durability: "default", settings: { ...TIMINGS.economy, ...settings } } as const;
  return { count: 2, create, roundTripMs: COORDINATOR_ROUND_TRIP_MS } as const;
}
