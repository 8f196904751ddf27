/**
 * Timings: the tested presets for the settings that decide how soon a silent primary is replaced.
 *
 * The name of a timing is not stored. The console sends a preset's settings in one change, and later recognizes the
 * preset by their values. So the name cannot contradict the values. Spec: SETTING-5
 */
import type { Durability } from "./datasource.ts";
import { DEFAULT_SETTINGS, expiryWaitMs, type Settings } from "./settings.ts";
import { isTolerantLease, minLeaseRemainingMs } from "./short-lease.ts";

const KEYS = ["ttlMs", "marginMs", "pollMs", "pollTimeoutMs", "silentMs", "suspicionMs", "collectMs"] as const;

export type Timing = Pick<Settings, (typeof KEYS)[number]>;

export const TIMING_NAMES = ["fast", "medium", "default", "distant", "economy"] as const;
export type TimingName = (typeof TIMING_NAMES)[number];

const DEFAULT = Object.fromEntries(KEYS.map((key) => [key, DEFAULT_SETTINGS[key]])) as Timing;

const MEDIUM: Timing = { ...DEFAULT, ttlMs: 5_000, silentMs: 10_000, suspicionMs: 2_000 };

/** Every preset has all the keys, so that changing presets leaves no value of the previous one behind. */
export const TIMINGS: Readonly<Record<TimingName, Timing>> = {
  fast: { ...MEDIUM, ttlMs: 1_800, marginMs: 250, pollMs: 200, pollTimeoutMs: 400, suspicionMs: 1_200 },
  medium: MEDIUM,
  default: DEFAULT,
  distant: {
    ...DEFAULT,
    ttlMs: 18_000,
    marginMs: 1_000,
    pollTimeoutMs: 1_000,
    silentMs: 25_000,
    suspicionMs: 18_000,
    collectMs: 1_000,
  },
  // Four agents stay within Cloudflare's free plan. The timeouts grow with the poll interval, to keep the tolerance.
  economy: { ...DEFAULT, ttlMs: 17_000, pollMs: 6_000, silentMs: 22_000, suspicionMs: 17_000 },
};

/** The defaults up to version 0.4.0, which dataservices of those versions keep. */
export const MEDIUM_SETTINGS: Settings = { ...DEFAULT_SETTINGS, ...MEDIUM, takeoverMs: 10_000, promoteMs: 10_000 };

/**
 * The longest disturbance, such as a network outage or a paused host, that this timing tolerates no matter when it
 * begins. It leaves time for one poll on a new connection afterwards. Spec: CALM-1
 */
export function toleranceMs(timing: Timing, durability: Durability): number {
  const { silentMs, suspicionMs, pollMs, pollTimeoutMs } = timing;
  const silenceMs = durability === "sync" ? Math.min(silentMs, suspicionMs) : silentMs;
  return Math.max(0, Math.floor(Math.min(minLeaseRemainingMs(timing), silenceMs - pollMs)) - 2 * pollTimeoutMs);
}

/**
 * How long after its last poll the coordinator waits for a silent primary without a lease firewall, before the election
 * starts.
 */
export function lostHostWaitMs(timing: Timing, durability: Durability): number {
  const settings = { ...DEFAULT_SETTINGS, ...timing };
  const revokedMs = Math.max(timing.suspicionMs, timing.ttlMs + timing.marginMs);
  return Math.min(expiryWaitMs(settings, settings), durability === "sync" ? revokedMs : Infinity);
}

/**
 * By how much these timeouts must exceed `toleranceMs`. Otherwise a tolerated disturbance would make a promotion time
 * out, or make the standby coordinator take over.
 */
const BEYOND_TOLERANCE_MS = [
  ["promoteMs", 10_000],
  ["takeoverMs", 5_000],
] as const;

/** Returns the settings that `set timing` changes. Timeouts outside the preset are only ever raised. */
export function computeTimingChange(name: TimingName, settings: Settings): Partial<Settings> {
  const timing = TIMINGS[name];
  if (!isTolerantLease(timing.ttlMs)) return timing;
  const minimums = BEYOND_TOLERANCE_MS.map(([key, ms]) => [key, toleranceMs(timing, "async") + ms] as const);
  return { ...timing, ...Object.fromEntries(minimums.filter(([key, ms]) => settings[key] < ms)) };
}

/** Returns the name of the preset that matches the settings, or null if none does. */
export function findTimingName(settings: Timing): TimingName | null {
  return TIMING_NAMES.find((name) => KEYS.every((key) => settings[key] === TIMINGS[name][key])) ?? null;
}

/**
 * While both agents respond, each step of fetching the end of a dead primary's log may take this many times
 * `salvageMs`. Spec: CHOOSE-10
 */
export const TAIL_TIMEOUT_FACTOR = 5;
