/**
 * Sessions that bypass the connectors. A switch terminates them, and their clients then reconnect to a replica.
 * Spec: SWITCH-13
 */
import type { MemberName } from "./names.ts";
import { pluralize } from "./plural.ts";

/**
 * A session is *lasting* if it is at least `minAgeMs` old, and its client has sent something within `maxIdleMs`. The
 * age ensures that its connector has reported it, and the activity that it is not left over from a lost host.
 * Spec: SWITCH-13
 */
export const LASTING = { minAgeMs: 5_000, maxIdleMs: 20_000 } as const;

/** Of the `total` sessions from `address`, at least `count` do not come through a connector. */
export interface DirectSessions {
  address: string;
  users: string;
  count: number;
  total: number;
}

export const DIRECT_SESSIONS_REMEDY =
  "Clients that write must connect to a connector's port. Use 127.0.0.1, because `localhost` can mean the server's socket.";

/** Control characters are replaced, because users choose the names. */
export function formatDirectSessions({ address, users, count, total }: DirectSessions): string {
  const sessions = `${count < total ? `at least ${count} of ` : ""}${pluralize(total, "session")}`;
  return `${sessions} ${address === "" ? "on the Unix socket" : `from ${address}`} (user=${users})`.replaceAll(
    /\p{C}/gu,
    "?",
  );
}

/** Returns one sentence with its remedy, or nothing if no such session is known. */
export function describeDirectSessions({
  primary,
  directSessions = [],
}: {
  primary: MemberName | null;
  directSessions?: DirectSessions[] | undefined;
}): { detail: string; remedy: string }[] {
  if (directSessions.length === 0) return [];
  const list = directSessions.map(formatDirectSessions).join("; ");
  const detail = `A switch would leave clients of ${primary} on a replica, because they bypass the connectors: ${list}.`;
  return [{ detail, remedy: DIRECT_SESSIONS_REMEDY }];
}
