/**
 * Compares the silence that a timing tolerates with the silences that the hosts have actually had, and recommends a
 * timing. This is only advice for operators: no decision depends on it. Spec: SETTING-6
 */
import type { Durability } from "./datasource.ts";
import { formatDuration, formatSeconds } from "./durations.ts";
import type { HostName } from "./names.ts";
import {
  lostHostWaitMs,
  type Timing,
  TIMING_NAMES,
  type TimingName,
  findTimingName,
  TIMINGS,
  toleranceMs,
} from "./timing.ts";
import { formatUtcDateTime } from "./utc.ts";

export const DAY_MS = 86_400_000;
export const SILENCES_KEPT_MS = 30 * DAY_MS;
/** A longer silence is an outage, which a failover is meant to end. Spec: SETTING-6 */
export const MAX_SILENCE_MS = 30_000;
/**
 * Hosts must be observed for a week before a shorter timing is advised, because backups and snapshots often run weekly.
 * Spec: SETTING-6
 */
const MIN_OBSERVED_MS = 7 * DAY_MS;

export interface Silence {
  /** How late the host's poll was. */
  ms: number;
  endedWallMs: number;
}

export interface HostSilences {
  host: HostName;
  /** A router's silence causes no failover. */
  isMember: boolean;
  observedMs: number;
  /** The longest silence of each day, longest first. */
  silences: Silence[];
}

export interface Tolerance {
  timing: TimingName | null;
  toleranceMs: number;
  observedMs: number;
  longest: (Silence & { host: HostName }) | null;
  affordable: TimingName | null;
  hosts: HostSilences[];
  detail: string;
  remedy: string;
  commands: string[];
}

export function evaluateTolerance(settings: Timing, durability: Durability, hosts: HostSilences[]): Tolerance {
  const members = hosts.filter(({ isMember }) => isMember);
  const [longest = null] = members
    .flatMap(({ host, silences: [first] }) => (first ? [{ host, ...first }] : []))
    .toSorted((a, b) => b.ms - a.ms);
  const currentToleranceMs = toleranceMs(settings, durability);
  const isObservedLongEnough = members.every(({ observedMs }) => observedMs >= MIN_OBSERVED_MS);
  // One poll interval is added, because a disturbance may begin just after a poll and is noticed only when the next
  // poll is due.
  const neededMs = (longest?.ms ?? 0) + Math.min(settings.pollMs, TIMINGS.default.pollMs);
  const minToleranceMs = isObservedLongEnough ? neededMs : Math.max(neededMs, toleranceMs(TIMINGS.default, durability));
  const findings = {
    timing: findTimingName(settings),
    toleranceMs: currentToleranceMs,
    observedMs: Math.max(0, ...members.map(({ observedMs }) => observedMs)),
    longest,
    affordable: TIMING_NAMES.find((name) => toleranceMs(TIMINGS[name], durability) >= minToleranceMs) ?? null,
  };
  const advice = recommendTiming(findings, {
    settings,
    durability,
    isKnown: isObservedLongEnough,
    isEnough: currentToleranceMs >= neededMs || !longest,
  });
  return {
    ...findings,
    hosts,
    detail: `${describeTiming(findings, durability)} ${describeLongestSilence(findings)}`,
    ...advice,
  };
}

type ToleranceFindings = Omit<Tolerance, "hosts" | "detail" | "remedy" | "commands">;

function describeTiming({ timing, toleranceMs: ms }: ToleranceFindings, durability: Durability): string {
  const what = ms > 0 ? `a silence of ${formatSeconds(ms)}` : "no silence for certain";
  return `The timing is ${timing ?? "your own"}: ${durability === "sync" ? "under sync " : ""}it tolerates ${what}.`;
}

function describeLongestSilence({ observedMs, longest, toleranceMs: ms }: ToleranceFindings): string {
  if (observedMs === 0 && !longest) return "No member has been observed yet.";
  const period = observedMs < 2 * DAY_MS ? formatDuration(observedMs) : `${Math.floor(observedMs / DAY_MS)} days`;
  const head = `In the last ${period}, restarts and outages aside,`;
  if (!longest) return `${head} no member was seen to be silent.`;
  const margin =
    longest.ms > ms ? `${formatSeconds(longest.ms - ms)} too long` : `${formatSeconds(ms - longest.ms)} to spare`;
  return `${head} the longest was ${formatSeconds(longest.ms)}, of ${longest.host} at ${formatUtcDateTime(longest.endedWallMs)} UTC: ${margin}.`;
}

function recommendTiming(
  { timing, affordable, longest, toleranceMs: currentToleranceMs }: ToleranceFindings,
  {
    settings,
    durability,
    isKnown,
    isEnough,
  }: { settings: Timing; durability: Durability; isKnown: boolean; isEnough: boolean },
): Pick<Tolerance, "remedy" | "commands"> {
  const offer = (verdict: string, ...names: TimingName[]) => ({
    remedy: [verdict, ...names.map((name) => describeTimingOption(name, settings, durability))].join(" "),
    commands: names.map((name) => `set timing ${name}`),
  });
  if (affordable === null)
    return offer(
      `No tested timing is sure to outlast that, as the pause may have begun a poll earlier: find out what held up ${longest?.host}.`,
    );
  if (!isEnough && affordable !== timing) return offer("These hosts need a more tolerant timing.", affordable);
  // If the current timing tolerates less than the default, offer the default too.
  const usual: TimingName[] = currentToleranceMs < toleranceMs(TIMINGS.default, durability) ? ["default"] : [];
  if (!isKnown) return offer("How short a timing these hosts can afford is known after 7 days.", ...usual);
  const others = new Set([affordable, ...usual].filter((name) => name !== timing));
  return offer(`The shortest timing that these hosts can afford is ${affordable}.`, ...others);
}

function describeTimingOption(name: TimingName, settings: Timing, durability: Durability): string {
  const timing = TIMINGS[name];
  const [tolerated, lost] = [toleranceMs(timing, durability), lostHostWaitMs(timing, durability)].map(formatSeconds);
  const check =
    timing.pollTimeoutMs < settings.pollTimeoutMs ? `; run \`rex coordinator check --timing ${name}\` first` : "";
  return `\`set timing ${name}\` tolerates ${tolerated}, and waits up to ${lost} for a lost host${check}.`;
}
