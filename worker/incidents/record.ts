/** The stored form of an incident. `report.ts` turns it into text. */
import type { FailoverCause } from "#shared/core/cluster/state/events.ts";
import type { UnloggedTables, CutCount, ServerExit } from "#shared/domain/messages.ts";
import type { EngineName, LogAmount, Lsn } from "#shared/domain/position.ts";

export type IncidentCause =
  | FailoverCause
  | "switch-of-upgrade"
  | "commits-wait"
  | "unresponsive"
  | "no-primary"
  | "writes-refused"
  | "disturbed";

export interface Span {
  fromWallMs: number;
  toWallMs: number;
}

/** An old primary that may have had writes which its successor does not have. */
export interface Doubt {
  member: string;
  amount: LogAmount | null;
  /**
   * When the state machine recorded the loss (`Loss.wallMs`). It identifies which of the member's losses this is about.
   */
  foundWallMs?: number;
  /** Why the member's log may be missing some of those writes. */
  cause?: string;
  /**
   * `disproved`: the member has returned, and has no writes that the primary does not have. `closed`: it will not be
   * compared with the primary any more.
   */
  end?: "disproved" | "closed";
  endedWallMs?: number;
  /**
   * The member was rebuilt or replaced, or its log has become shorter. So comparing it with the primary can no longer
   * show whether writes were lost.
   */
  isDataGone?: boolean;
  acknowledgedBy?: string | undefined;
  /** How the member was rebuilt, and what the rebuild has saved of its data. */
  rebuild?: string;
}

export interface IncidentRecord {
  id: number;
  fromWallMs: number;
  toWallMs: number | null;
  /** The duration is only an upper bound: clients may have been able to write during part of it. */
  isAtMost: boolean;
  cause: IncidentCause;
  /** Who gave the command that started the incident. */
  by?: string | undefined;
  /** The primary before the incident. `epoch` is its epoch. */
  member: string;
  epoch: number;
  engine?: EngineName;
  successor: string | null;
  /** When the old primary's log last grew, if its agent has said so. */
  logEndWallMs?: number;
  /** When a reign last ended during the incident, or null if none did. */
  fencedWallMs: number | null;
  /** For each replica, a time before which it had all of the primary's commits. */
  freshWallMs: Record<string, number>;
  /** The fallback for members that are not in `freshWallMs`: the time at which the epoch began. */
  safeWallMs: number;
  /**
   * Why the new primary has every acknowledged commit, or null if nothing assures that. Entries in `doubts` override
   * it.
   */
  assurance: "switch" | "synchronous" | "whole-log" | null;
  /** Why the successor may be missing acknowledged commits. */
  risk?: "asynchronous" | "unprotected" | "unobserved" | "forced" | "uncompared";
  doubts: Doubt[];
  /** The old or the new primary, if it has replication filters. */
  filteredOn?: string;
  /** The first member whose data was found to differ from the primary's afterwards. */
  conflict?: { member: string; evidence: string };
  /** The old primary's, at its last report. */
  unloggedTables?: UnloggedTables;
  /** The old primary's `cancelledUntil`, unless its successor has the log up to there. */
  cancelledUntil?: Lsn;
  /** The successor was promoted by force, although it had a write that was made on it while it was a replica. */
  hadOwnWrite?: boolean;
  /**
   * The transactions that clients wrote on the old primary after its reign, and when its agent last reported an
   * increase.
   */
  lateWrites?: { count: number; toWallMs: number; incarnation: string };
  /** The boot id of the old primary's host, to detect a reboot. It becomes null once its agent has reported again. */
  bootId: string | null;
  hasRebooted?: boolean;
  /** Its agent had been started again before the incident was noticed, so `bootId` may be that of a later boot. */
  isBootUnknown?: boolean;
  /** Another host has taken over the member's name, so polls under that name are no evidence about this incident. */
  wasReplaced?: boolean;
  hasAgentRestarted?: boolean;
  exit?: ServerExit;
  wasDiskFull?: boolean;
  /** Why the primary's agent fenced its server: it found the server read-only, or its binary log reset. */
  found?: "read-only" | "log-reset";
  /** The description of the problem that made the primary refuse writes. */
  refusal?: string;
  /** The coordinator ordered the fencing. */
  isFencedByOrder?: boolean;
  /** Why the primary's lease was not extended by the replicas' promises. */
  missingPromise?: string;
  /**
   * `open` counts the sessions that were open on the primary through connectors, and is null if they did not all report
   * just before. Only a failover sets `cut`.
   */
  sessions: { open: number | null; terminated?: number; moved?: number; cut?: CutCount[] };
  timeline: { atMs: number; text: string }[];
}
