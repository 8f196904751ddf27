/** What a connector with `keep_sessions` reports of a switch. */
import type { Epoch } from "./reign.ts";

/** Why a session did not move. */
export const CUT_REASONS = {
  "client-tls": "their clients use TLS themselves",
  "no-password": "password_file has no line for them",
  "not-supported": "their login method, kind of connection or prepared statements cannot be kept",
  busy: "they were not idle, or not saved, within drain_ms",
  "temporary-objects": "they have, or may have, temporary objects",
  locks: "they hold, or may hold, locks of the session",
  cursors: "they have open cursors",
  listen: "they listen for notifications",
  "too-large": "their state is beyond the connector's limits",
  "no-handover": "the switch did not hand over to its target",
  failed: "they could not be saved or restored; the log of the connector's agent says why",
} as const;

export type CutReason = keyof typeof CUT_REASONS;

/** Of the latest switch. */
export interface SessionMoves {
  /** The epoch in which it began. */
  epoch: Epoch;
  /** Sessions that may still move, and need their old server for that. */
  leaving: number;
  /** Sessions whose state is saved, and that wait for their next server. */
  parked: number;
  moved: number;
  cut: CutCount[];
}

/** A newer agent may know more reasons. */
export interface CutCount {
  reason: string;
  count: number;
}

export function cutText({ reason, count }: CutCount): string {
  const why = Object.entries(CUT_REASONS).find(([known]) => known === reason)?.[1];
  return `${count} (${why === undefined ? reason : `${reason}: ${why}`})`;
}
