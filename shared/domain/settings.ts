/**
 * The table of a dataservice's settings. Each row yields the setting's type and default, the API's schemas, the
 * console's help and completion, and its entry in docs/reference/settings.md. Durations are in milliseconds, sizes in
 * bytes.
 */
import { toLogAmount, type EngineName, type LogAmount, getLogUnit } from "./position.ts";
import { MIN_LEASE_MS } from "./short-lease.ts";
import type { ValueOf, ValueType } from "./values.ts";

export type SettingRow = { [T in ValueType]: { type: T; default: ValueOf<T> } }[ValueType] & {
  meaning: string;
  /**
   * The limits of a number. A value below `min` would leave no real margin, no time for a fence, or no failover at all.
   */
  min?: number;
  max?: number;
  /** The allowed values of a string or of a list's items. If absent, any value is allowed. */
  choices?: readonly string[];
  /** Whether the setting can be changed during an operation, because it does not time any lease, fence or step. */
  anyTime?: true;
};

const ROWS = {
  autoRejoin: {
    type: "boolean",
    default: false,
    anyTime: true,
    meaning: "whether failed members are recovered without an operator in AUTOMATIC",
  },
  autoRebuild: {
    type: "boolean",
    default: false,
    anyTime: true,
    meaning: "as auto_rejoin, and members that cannot replicate are rebuilt where their hosts allow it",
  },
  ttlMs: {
    type: "duration",
    default: 12_000,
    min: 1_000,
    meaning: "how long a lease runs: the right of a primary to write",
  },
  fenceMs: {
    type: "duration",
    default: 1_500,
    min: 100,
    meaning: "how long an agent may take to stop its server from writing",
  },
  marginMs: {
    type: "duration",
    default: 500,
    min: 50,
    meaning: "clock drift and scheduling, added to every wait for a lease to expire",
  },
  pollMs: { type: "duration", default: 1_000, meaning: "how often an agent polls the coordinator between operations" },
  pollInOperationMs: { type: "duration", default: 20, min: 10, meaning: "how often it polls during an operation" },
  pollTimeoutMs: {
    type: "duration",
    default: 500,
    min: 50,
    meaning:
      "how long a poll may take, to check that a lease outlasts a lost poll; the agents' own timeout is in agent.toml",
  },
  silentMs: {
    type: "duration",
    default: 15_000,
    min: 1_000,
    anyTime: true,
    meaning: "how long an agent may be silent before its member is FAILED",
  },
  degradeMs: {
    type: "duration",
    default: 12_000,
    min: 3_000,
    anyTime: true,
    meaning:
      "with degrade: how long commits wait for replicas that acknowledge nothing, before they continue without them",
  },
  takeoverMs: {
    type: "duration",
    default: 15_000,
    min: 3_000,
    anyTime: true,
    meaning: "how long the coordinator may leave the members unanswered before its standby takes over",
  },
  stallMs: {
    type: "duration",
    default: 10_000,
    min: 1_000,
    anyTime: true,
    meaning: "how long commits or new connections of the primary may hang before another member takes over",
  },
  bootWaitMs: {
    type: "duration",
    default: 120_000,
    anyTime: true,
    meaning:
      "how long a failover waits for members that may have newer writes: after all were down at once, or while their servers start",
  },
  suspicionMs: {
    type: "duration",
    default: 12_000,
    min: 500,
    meaning:
      "with synchronous durability: replicas stop acknowledging to a primary whose agent is silent for this long",
  },
  collectMs: {
    type: "duration",
    default: 300,
    min: 50,
    meaning: "how long a failover waits for other candidates that show no sign of life when one is ready",
  },
  salvageMs: {
    type: "duration",
    default: 2_000,
    meaning:
      "how long a silent agent is waited for while a successor fetches what only the dead primary's disk holds; 0: nothing is fetched, and its start is not waited for",
  },
  failsafeReturnMs: {
    type: "duration",
    default: 2_000,
    meaning: "how long a failover waits for a primary whose lease has expired to come back",
  },
  failoverMs: { type: "duration", default: 30_000, min: 1_000, meaning: "the timeout of a whole failover" },
  promoteMs: {
    type: "duration",
    default: 20_000,
    min: 1_000,
    meaning: "the timeout of a promotion, once what was received is applied",
  },
  transactionWaitMs: {
    type: "duration",
    default: 30_000,
    meaning:
      "in a switch: how long transactions older than a second are waited for, while clients write; 0: they have only drain_ms",
  },
  drainMs: { type: "duration", default: 5_000, meaning: "in a switch: how long open transactions may continue" },
  catchUpMs: {
    type: "duration",
    default: 30_000,
    min: 100,
    meaning: "in a switch: how long the target may take to nearly catch up, while clients write",
  },
  flushMs: {
    type: "duration",
    default: 5_000,
    min: 100,
    meaning: "in a switch: how long the target may take to receive the rest, while nobody can write",
  },
  switchMs: {
    type: "duration",
    default: 60_000,
    min: 1_000,
    meaning: "the timeout of a whole switch, up to the stop of the old primary",
  },
  recoverMs: {
    type: "duration",
    default: 3_600_000,
    min: 1_000,
    meaning: "the timeout of each step of a member's recovery, a rebuild included",
  },
  maxLatencyMs: {
    type: "duration",
    default: 900_000,
    min: 100,
    anyTime: true,
    meaning: "a replica with older data serves no readers",
  },
  maxLossBytes: {
    type: "size",
    default: 1_048_576,
    anyTime: true,
    meaning: "how much of a PostgreSQL primary's WAL an automatic successor may lack",
  },
  maxLossTransactions: {
    type: "count",
    default: 1_000,
    anyTime: true,
    meaning: "how many transactions of a MariaDB or MySQL primary an automatic successor may lack",
  },
  budget: {
    type: "count",
    default: 3,
    min: 1,
    max: 1_000_000,
    anyTime: true,
    meaning: "after so many failovers within budget_window_ms the next ones are delayed",
  },
  budgetWindowMs: {
    type: "duration",
    default: 600_000,
    min: 1_000,
    anyTime: true,
    meaning: "the period in which failovers count towards the budget",
  },
  siteFailover: {
    type: "string",
    default: "manual",
    choices: ["manual", "automatic"],
    anyTime: true,
    meaning: "manual or automatic: whether a failover may leave the primary's site without an operator",
  },
  syncSite: {
    type: "string",
    default: "any",
    choices: ["any", "local", "remote"],
    meaning: "any, local or remote: which replicas acknowledge synchronous commits, seen from the primary's site",
  },
  maxBackupAgeMs: {
    type: "duration",
    default: 26 * 3_600_000,
    max: 366 * 86_400_000,
    anyTime: true,
    meaning: "how old the last good backup may be before `validate` and the alerts warn; 0: any age",
  },
  verifyBackupEveryMs: {
    type: "duration",
    default: 0,
    max: 366 * 86_400_000,
    anyTime: true,
    meaning: "how often a member restores the newest backup and reads its tables, as `backup verify` does; 0: never",
  },
  allowedDifferences: {
    type: "list",
    default: [],
    anyTime: true,
    meaning: "what may differ between the members' servers, as NAME or NAME@MEMBER: see `config allow-difference`",
  },
} satisfies Record<string, SettingRow>;

export type Settings = { [Key in keyof typeof ROWS]: ValueOf<(typeof ROWS)[Key]["type"]> };

export const SETTINGS: Readonly<Record<keyof Settings, SettingRow>> = ROWS;
export const SETTING_KEYS = Object.keys(ROWS) as (keyof Settings)[];
const DEFAULTS: object = Object.fromEntries(SETTING_KEYS.map((key) => [key, ROWS[key].default]));
export const DEFAULT_SETTINGS = DEFAULTS as Settings;

/** Converts a key to the name that operators type: `autoRejoin` becomes `auto_rejoin`. */
export function toSettingName(key: string): string {
  return key.replaceAll(/[A-Z]/g, (letter) => `_${letter.toLowerCase()}`);
}

/** An invalid setting: its name, its value, and what to use instead. */
export interface SettingProblem {
  key: keyof Settings;
  value: number;
  remedy: string;
}

/**
 * Validates the settings, individually and against each other. A lease must leave room for one lost renewal: its holder
 * must still be able to poll again, time out, and receive a reply before the lease ends. One of the two timeouts stands
 * for a round of promises. An agent's own `poll_timeout_ms` is not compared with these settings. Spec: LEASE-9
 */
export function checkSettings(settings: Settings): SettingProblem[] {
  const problems: SettingProblem[] = [];
  for (const key of SETTING_KEYS) {
    const [value, { min = 0 }] = [settings[key], SETTINGS[key]];
    if (typeof value !== "number") continue;
    if (!Number.isSafeInteger(value) || value < 0)
      problems.push({ key, value, remedy: "use a whole number, 0 or more" });
    else if (value < min) problems.push({ key, value, remedy: `use at least ${min}` });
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
  const longestMs = expiryWaitMs({ ttlMs: settings.ttlMs, fenceMs: MAX_FENCE_MS }, settings);
  if (longestMs > MAX_PROMISE_MS) {
    const maxTtlMs = Math.max(0, settings.ttlMs - (longestMs - MAX_PROMISE_MS));
    problems.push({
      key: "ttlMs",
      value: settings.ttlMs,
      remedy: `use at most ${maxTtlMs}: with the longest fence and the margin it is how long members are bound by a promise, ${MAX_PROMISE_MS} at most`,
    });
  }
  return problems;
}

/**
 * Finds combinations of settings with which a healthy dataservice would appear to fail. These conflicts are rejected
 * only when settings are changed, because the first release can create dataservices that have them. Spec: SETTING-1
 */
export function findConflicts(settings: Settings): SettingProblem[] {
  const { pollMs, pollTimeoutMs, collectMs } = settings;
  const twoPollsMs = 2 * (pollMs + pollTimeoutMs);
  const minimums: [Extract<keyof Settings, `${string}Ms`>, number, string][] = [
    ["ttlMs", MIN_LEASE_MS, "lease firewalls count whole seconds, and would close the port of a healthy primary"],
    ["silentMs", twoPollsMs, "two polls and their timeouts must fit, or members fail between two polls"],
    [
      "suspicionMs",
      pollMs + 2 * pollTimeoutMs,
      "one poll and two timeouts must fit, or a healthy primary is suspected",
    ],
    ["failoverMs", collectMs + pollMs + pollTimeoutMs + 1, "it must be longer than the wait for candidates"],
  ];
  return minimums
    .filter(([key, minMs]) => settings[key] < minMs)
    .map(([key, minMs, why]) => ({ key, value: settings[key], remedy: `use at least ${minMs}: ${why}` }));
}

/** The longest time that a promise may be binding, and therefore the longest wait for a lease to expire. */
export const MAX_PROMISE_MS = 3_600_000;

/** The longest fence time that an agent may declare. Spec: TOKEN-3 */
export const MAX_FENCE_MS = 60_000;

/** How long a coordinator waits after the last grant before the lease counts as expired. Spec: LEASE-4, KERNEL-4 */
export function expiryWaitMs(
  lease: { ttlMs: number; fenceMs: number; hasLeaseDoor?: boolean; marginMs?: number },
  settings: Settings,
): number {
  // A lease firewall closes the port when the lease ends, so there is no fence to wait for.
  const fenceMs = lease.hasLeaseDoor ? 0 : Math.max(lease.fenceMs, settings.fenceMs);
  return Math.max(lease.ttlMs, settings.ttlMs) + fenceMs + Math.max(lease.marginMs ?? 0, settings.marginMs);
}

/** How much of the primary's log a successor may be missing, in the engine's unit. Spec: CHOOSE-6 */
export function getLossLimit({ maxLossBytes, maxLossTransactions }: Settings, engine: EngineName): LogAmount {
  return toLogAmount({ engine }, getLogUnit(engine) === "bytes" ? maxLossBytes : maxLossTransactions);
}
