/** The settings of a dataservice: durations in milliseconds, sizes in bytes. */
import { amountOf, type EngineName, type LogAmount, unitOf } from "./position.ts";

export interface Settings {
  /** How long a granted lease runs. */
  ttlMs: number;
  /** How long an agent may take to make its server unable to write. */
  fenceMs: number;
  /** Allowance for clock drift and scheduling, added to every wait for the end of a lease. */
  marginMs: number;
  pollMs: number;
  pollInOperationMs: number;
  pollTimeoutMs: number;
  /** A replica whose agent is silent for this long is FAILED(MANAGER STOPPED). */
  silentMs: number;
  /** How long a commit or a new connection of the primary's agent may go unanswered before another member takes over, if one can. */
  stallMs: number;
  /** After all members were away at once: how long to wait for those that are not back and may hold more log. */
  bootWaitMs: number;
  /** With synchronous durability: how long a primary's agent may be silent before the replicas stop acknowledging. */
  suspicionMs: number;
  /** How long a failover waits for the positions of the candidates. */
  collectMs: number;
  /** How long a successor may take to fetch log that only the dead primary's disk holds, besides applying it; 0: never. */
  salvageMs: number;
  /** How long a primary that gave up its lease by itself is waited for before another member takes over. */
  failsafeReturnMs: number;
  /** The longest time for a whole failover. */
  failoverMs: number;
  /** The longest promotion, from the command to a writable server. */
  promoteMs: number;
  /** How long sessions inside a transaction may go on after a switch has blocked new ones. */
  drainMs: number;
  /** How long a switch waits for its target to nearly catch up, while writes continue. */
  catchUpMs: number;
  /** How long a switch waits for its target to hold everything, while nothing can be written. */
  flushMs: number;
  /** The longest time for a whole switch, up to the point of no return. */
  switchMs: number;
  /** How long one member's recovery may take, a rebuild included. */
  recoverMs: number;
  /** Connectors send no readers to a replica whose newest applied change is older than this. */
  maxLatencyMs: number;
  /** How many bytes a successor may lack of the last known position of the primary. */
  maxLossBytes: number;
  /** The same for engines whose log is counted in transactions. */
  maxLossTransactions: number;
  /** How many automatic failovers are allowed in `budgetWindowMs`. */
  budget: number;
  budgetWindowMs: number;
}

export const DEFAULT_SETTINGS: Settings = {
  ttlMs: 5_000,
  fenceMs: 1_500,
  marginMs: 500,
  pollMs: 1_000,
  pollInOperationMs: 20,
  pollTimeoutMs: 500,
  silentMs: 10_000,
  stallMs: 10_000,
  bootWaitMs: 120_000,
  suspicionMs: 2_000,
  collectMs: 300,
  salvageMs: 2_000,
  failsafeReturnMs: 2_000,
  failoverMs: 30_000,
  promoteMs: 10_000,
  drainMs: 5_000,
  catchUpMs: 30_000,
  flushMs: 5_000,
  switchMs: 60_000,
  recoverMs: 3_600_000,
  maxLatencyMs: 900_000,
  maxLossBytes: 1_048_576,
  maxLossTransactions: 1_000,
  budget: 3,
  budgetWindowMs: 600_000,
};

/** The smallest accepted values. Below these there is no real margin, no time for a fence, or no failover at all. */
const LEAST: Partial<Settings> = {
  ttlMs: 1_000,
  fenceMs: 100,
  marginMs: 50,
  pollInOperationMs: 10,
  pollTimeoutMs: 50,
  silentMs: 1_000,
  stallMs: 1_000,
  suspicionMs: 500,
  collectMs: 50,
  failoverMs: 1_000,
  promoteMs: 1_000,
  catchUpMs: 100,
  flushMs: 100,
  switchMs: 1_000,
  recoverMs: 1_000,
  maxLatencyMs: 100,
  budget: 1,
  budgetWindowMs: 1_000,
};

/** An invalid setting: its name, its value, and what to use instead. */
export interface SettingProblem {
  key: keyof Settings;
  value: number;
  remedy: string;
}

/**
 * Checks the settings, also against each other. A lease must leave room for one lost renewal: its holder must still be
 * able to poll again, time out, and hear the answer before the lease ends. Spec: LEASE-9
 */
export function checkSettings(settings: Settings): SettingProblem[] {
  const problems: SettingProblem[] = [];
  for (const [key, value] of Object.entries(settings) as [keyof Settings, number][]) {
    if (!Number.isSafeInteger(value) || value < 0)
      problems.push({ key, value, remedy: "use a whole number, 0 or more" });
  }
  for (const [key, least] of Object.entries(LEAST) as [keyof Settings, number][]) {
    if (settings[key] < least) problems.push({ key, value: settings[key], remedy: `use at least ${least}` });
  }
  if (settings.pollMs < settings.pollInOperationMs) {
    problems.push({ key: "pollMs", value: settings.pollMs, remedy: "use at least pollInOperationMs" });
  }
  const used = settings.ttlMs / 3 + settings.pollMs + 2 * settings.pollTimeoutMs;
  if (used >= settings.ttlMs) {
    problems.push({
      key: "ttlMs",
      value: settings.ttlMs,
      remedy: `use more than ${Math.max(1_000, Math.ceil(((settings.pollMs + 2 * settings.pollTimeoutMs) * 3) / 2))}: a third of it, one poll, its timeout and one promise round must fit`,
    });
  }
  const longestMs = expiryWaitMs({ ttlMs: settings.ttlMs, fenceMs: MOST_FENCE_MS }, settings);
  if (longestMs > MOST_PROMISE_MS) {
    const most = Math.max(0, settings.ttlMs - (longestMs - MOST_PROMISE_MS));
    problems.push({
      key: "ttlMs",
      value: settings.ttlMs,
      remedy: `use at most ${most}: with the longest fence and the margin it is how long members are bound by a promise, ${MOST_PROMISE_MS} at most`,
    });
  }
  return problems;
}

/**
 * Combinations in which a healthy dataservice would look ill. The first release creates such dataservices, so only a
 * change is refused for them.
 * Spec: SETTING-1
 */
export function findConflicts(settings: Settings): SettingProblem[] {
  const { pollMs, pollTimeoutMs, collectMs } = settings;
  const twoPollsMs = 2 * (pollMs + pollTimeoutMs);
  const least: [keyof Settings, number, string][] = [
    ["ttlMs", 3_000, "lease firewalls count whole seconds, and would close the port of a healthy primary"],
    ["silentMs", twoPollsMs, "two polls and their timeouts must fit, or members fail between two polls"],
    [
      "suspicionMs",
      pollMs + 2 * pollTimeoutMs,
      "one poll and two timeouts must fit, or a healthy primary is suspected",
    ],
    ["failoverMs", collectMs + pollMs + pollTimeoutMs + 1, "it must be longer than the candidates are waited for"],
  ];
  return least
    .filter(([key, leastMs]) => settings[key] < leastMs)
    .map(([key, leastMs, why]) => ({ key, value: settings[key], remedy: `use at least ${leastMs}: ${why}` }));
}

/** The longest time that a promise may bind, and so the longest wait for the end of a lease. */
export const MOST_PROMISE_MS = 3_600_000;

/** The longest fence time that an agent may declare. */
export const MOST_FENCE_MS = 60_000;

/** How long a coordinator waits after the last grant before the lease counts as expired. Spec: LEASE-4, KERNEL-4 */
export function expiryWaitMs(
  lease: { ttlMs: number; fenceMs: number; hasLeaseDoor?: boolean; marginMs?: number },
  settings: Settings,
): number {
  // A lease firewall closes the port when the lease ends, so there is no fence to wait for.
  const fenceMs = lease.hasLeaseDoor ? 0 : Math.max(lease.fenceMs, settings.fenceMs);
  return Math.max(lease.ttlMs, settings.ttlMs) + fenceMs + Math.max(lease.marginMs ?? 0, settings.marginMs);
}

/** How much of the primary's log a successor may lack. Spec: CHOOSE-6 */
export function lossLimitOf({ maxLossBytes, maxLossTransactions }: Settings, engine: EngineName): LogAmount {
  return amountOf({ engine }, unitOf(engine) === "bytes" ? maxLossBytes : maxLossTransactions);
}
