/**
 * What happened on a member while its coordinator did not reply. The agent keeps a journal of it, and its polls report
 * that journal until a reply comes. No decision depends on it, except on `commits-released`. Spec: ALONE-14
 */
import type { MemberName } from "./names.ts";
import type { Epoch } from "./reign.ts";

export const OUTAGE_CAUSES = ["server-died", "lease-lost", "agent-silent", "commits-wait"] as const;

/** A time in which the primary of `epoch` completed no writes. It ended at the time of its entry. */
export interface LocalOutage {
  kind: "outage";
  epoch: Epoch;
  cause: (typeof OUTAGE_CAUSES)[number];
  /** Null if the agent does not know when it began. */
  forMs: number | null;
  /** It is counted from the last time that writes were known to be possible. */
  isAtMost: boolean;
}

export type LocalEvent =
  | LocalOutage
  | { kind: "server-started" }
  /** The last primary has opened its server by itself. */
  | { kind: "resumed"; epoch: Epoch }
  /** An operator has run `rex agent continue`. */
  | { kind: "continued"; epoch: Epoch; without: MemberName[] }
  /** After that order, commits have stopped waiting for these replicas. */
  | { kind: "commits-released"; without: MemberName[] };

export interface JournalEntry {
  /** Grows with each entry, also across starts of the agent. */
  id: number;
  /** By the member's own clock. */
  wallMs: number;
  event: LocalEvent;
}

export const MAX_JOURNAL_ENTRIES = 50;
