/**
 * Errant transactions: those that a MariaDB or MySQL server has and its primary does not, as the server's agent reports
 * them.
 */
import type { Errant } from "./messages.ts";

/** For people: `2 errant transactions: 0-3-11 (FLUSH STATUS), 0-3-12 (INSERT app.t)`. */
export function formatErrant({ count, gtids, listed, unread }: Omit<Errant, "isHarmless">): string {
  const more = count - unread - listed.length;
  const parts = [
    ...listed.map(({ gtid, statement }) => `${gtid} (${statement})`),
    ...(more > 0 ? [`${more} more`] : []),
    ...(unread > 0 ? [`${unread} that cannot be read in its binary log`] : []),
  ];
  const all = count > listed.length ? ` (${gtids})` : "";
  return `${count} errant transaction${count === 1 ? "" : "s"}${all}: ${parts.join(", ")}`;
}

/** Cuts a rebuild's report off before the statements that `formatErrant` lists. */
export function withoutStatements(report: string): string {
  return report.replace(/(\d errant transactions?)[^]*/, "$1");
}
