/** The settings of a dataservice, as operators type and read them. */
import { zSettingsChange, type SettingsChange } from "#shared/protocol/api.ts";

type Key = keyof SettingsChange;

const KEYS = Object.keys(zSettingsChange.shape) as Key[];

/** The meaning of each setting; times are in milliseconds. */
const MEANINGS: Record<Key, string> = {
  autoRejoin: "whether a failed member is recovered by itself in AUTOMATIC",
  stallMs: "how long commits or new connections of the primary may hang before another member takes over",
  bootWaitMs: "how long members are waited for that may hold more, after all were away at once",
  maxLatencyMs: "a replica with older data is not read from",
  maxLossBytes: "how much of a PostgreSQL primary's log a successor may lack",
  maxLossTransactions: "how many of a MariaDB primary's transactions a successor may lack",
  budget: "after so many failovers within budget_window_ms the next ones are held back",
  budgetWindowMs: "the window of the budget",
  silentMs: "how long an agent may be silent before its member is FAILED",
  ttlMs: "how long a lease runs: the right of a primary to write",
  fenceMs: "how long an agent may take to stop its server from writing",
  marginMs: "clock drift and scheduling, added to every wait for the end of a lease",
  pollMs: "how often an agent asks the coordinator at rest",
  pollInOperationMs: "the same while something is under way",
  pollTimeoutMs: "how long an answer to an agent may take; the agents' own timeout is in agent.toml",
  suspicionMs: "with synchronous durability: after so much silence replicas stop acknowledging",
  collectMs: "how long a failover waits for other candidates when one is ready",
  salvageMs:
    "how long a successor may fetch what only the dead primary's disk holds, besides applying it; 0: it does not",
  failsafeReturnMs: "how long a primary that lost its lease is waited for",
  failoverMs: "the whole of one failover",
  promoteMs: "the longest promotion, once what was received is applied",
  drainMs: "in a switch: how long sessions inside a transaction may go on",
  catchUpMs: "in a switch: how long the target may take to be near, while clients write",
  flushMs: "in a switch: how long the target may take to have everything, while nobody can write",
  switchMs: "the whole of one switch, up to the stop of the old primary",
  recoverMs: "each step of one member's recovery, a rebuild included",
};

/** The name as it is typed: `auto_rejoin` for `autoRejoin`. */
export function typedName(key: string): string {
  return key.replaceAll(/[A-Z]/g, (letter) => `_${letter.toLowerCase()}`);
}

export const TYPED_NAMES: readonly string[] = KEYS.map(typedName);

export function meaningOf(key: string): string | null {
  return Object.hasOwn(MEANINGS, key) ? MEANINGS[key as Key] : null;
}

/** A sentence of the coordinator, with each setting as it is typed. */
export function withTypedNames(text: string): string {
  return text.replaceAll(/\b[a-z]+(?:[A-Z][a-z]+)+\b/g, (word) =>
    Object.hasOwn(zSettingsChange.shape, word) ? typedName(word) : word,
  );
}

/** The setting that was typed: `auto_rejoin`, `autoRejoin` or `AUTO-REJOIN`; null if there is no such setting. */
export function keyOf(typed: string): Key | null {
  const bare = (name: string): string => name.toLowerCase().replaceAll(/[_-]/g, "");
  return KEYS.find((key) => bare(key) === bare(typed)) ?? null;
}
