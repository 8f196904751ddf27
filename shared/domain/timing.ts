/** The tested sets of the settings that decide how soon a silent primary is replaced. Spec: SETTING-5 */
import { DEFAULT_SETTINGS, type Settings } from "./settings.ts";

const KEYS = ["ttlMs", "marginMs", "pollMs", "pollTimeoutMs", "silentMs", "suspicionMs", "collectMs"] as const;

export type Timing = Pick<Settings, (typeof KEYS)[number]>;

export const TIMING_NAMES = ["fast", "default", "distant"] as const;
export type TimingName = (typeof TIMING_NAMES)[number];

const DEFAULT = Object.fromEntries(KEYS.map((key) => [key, DEFAULT_SETTINGS[key]])) as Timing;

/** Each has all the keys, so that none leaves a value of another behind. */
export const TIMINGS: Readonly<Record<TimingName, Timing>> = {
  fast: { ...DEFAULT, ttlMs: 1_800, marginMs: 250, pollMs: 200, pollTimeoutMs: 400, suspicionMs: 1_200 },
  default: DEFAULT,
  distant: {
    ...DEFAULT,
    ttlMs: 10_000,
    marginMs: 1_000,
    pollTimeoutMs: 1_000,
    silentMs: 20_000,
    suspicionMs: 4_000,
    collectMs: 1_000,
  },
};

/** Null if the settings are none of the sets. */
export function timingOf(settings: Timing): TimingName | null {
  return TIMING_NAMES.find((name) => KEYS.every((key) => settings[key] === TIMINGS[name][key])) ?? null;
}

/** The fetch of a tail has this many times `salvageMs` for a step while both agents answer. Spec: CHOOSE-10 */
export const BUSY_TIMES = 5;
