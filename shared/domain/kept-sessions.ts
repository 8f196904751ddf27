/** What a connector with `keep_sessions` reports about moving its sessions in a switch or a failover. */
import type { CutCount } from "./messages.ts";

/** Why a session did not move. */
export const CUT_REASONS = {
  "client-tls": "their clients use TLS themselves",
  "no-password": "password_file has no line for them",
  "not-supported": "their login method, kind of connection, change of user or prepared statements cannot be kept",
  busy: "they were not idle, or saving them took too long",
  "temporary-objects": "they have, or may have, temporary objects",
  locks: "they hold, or may hold, session-level locks",
  cursors: "they have open cursors",
  listen: "they listen for notifications",
  "unknown-settings": "they may have a custom setting whose name is not known; keep_settings can declare it",
  "hidden-state": "they have, or may have, state that their server does not show",
  "stale-statements": "a prepared statement might mean something else if it were prepared again",
  "too-large": "their state is beyond the connector's limits",
  "not-saved": "their state had not been saved since it last changed",
  "no-login":
    "the connector's own login is refused, as when their account has no connection left or has an hourly quota",
  "unsynced-commits": "they may have turned synchronous_commit off, or used an unlogged table",
  "no-handover": "the next primary is not known to have all commits",
  failed: "they could not be saved or restored; the log of the connector's agent says why",
} as const;

export type CutReason = keyof typeof CUT_REASONS;

/** What an operator can do so that such sessions move in the next switch. Commands are in backticks. */
const CUT_REMEDIES: Partial<Record<CutReason, string>> = {
  "client-tls":
    'Set `client_tls = "terminate"`: run `rex agent setup --keep-sessions --apply` on the connector\'s host.',
  "no-password":
    'Have their clients use TLS that ends in the connector (`client_tls = "terminate"`), or give password_file a line for their account and mode 600. Open sessions may have to connect again.',
  "not-supported": "docs/operate/keeping-sessions.md lists these cases under 'What is cut'.",
  busy: "Keep transactions short, or raise drain_ms.",
  "temporary-objects": "Drop temporary objects after use, or have the pool reset its connections.",
  locks: "Use locks that end with the transaction.",
  cursors: "Close cursors after use.",
  listen: "Have listeners connect again, and read what they have missed.",
  "unknown-settings":
    "List the custom settings whose names are computed in keep_settings, in the connector's agent.toml.",
  "hidden-state": "docs/operate/keeping-sessions.md lists these cases under 'What is cut'.",
  "stale-statements":
    "Choose the database and the settings before statements are prepared, pass dates and times as parameters, and have the pool renew its connections after a migration. On MySQL, close statements that name a user variable.",
  "no-login":
    "Allow the account one connection more than its pools use, and give it no hourly quota. The connector tries again within five minutes.",
  "too-large": "Prepare fewer or shorter statements, or have the pool renew its connections sooner.",
};

/** Returns undefined for a reason that only a newer agent knows. */
export function describeCutReason(reason: string): string | undefined {
  return Object.entries(CUT_REASONS).find(([known]) => known === reason)?.[1];
}

/** Returns an empty string if no remedy is known. */
export function findCutRemedy(reason: string): string {
  return Object.entries(CUT_REMEDIES).find(([known]) => known === reason)?.[1] ?? "";
}

/** Adds up the counts of each reason. */
export function sumCuts(cuts: readonly CutCount[]): CutCount[] {
  const counts = new Map<string, number>();
  for (const { reason, count } of cuts) counts.set(reason, (counts.get(reason) ?? 0) + count);
  return [...counts].map(([reason, count]) => ({ reason, count }));
}

export function formatCutCount({ reason, count }: CutCount): string {
  const why = describeCutReason(reason);
  return `${count} (${why === undefined ? reason : `${reason}: ${why}`})`;
}
