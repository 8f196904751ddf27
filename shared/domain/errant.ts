/**
 * Errant transactions: those that a MariaDB or MySQL server has and its primary does not, as the server's agent reports
 * them.
 */

export interface ErrantTransaction {
  gtid: string;
  /** The transaction's statements, cut off before their first values, or the tables whose rows it changed. */
  statement: string;
}

export interface Errant {
  count: number;
  /** The GTIDs of all errant transactions, as ranges. */
  gtids: string;
  /** The first few transactions. Those that may have changed data come first. */
  listed: ErrantTransaction[];
  /**
   * How many transactions were not read, because their binary log is purged or encrypted, or because there are too
   * many.
   */
  unread: number;
  /** Whether all transactions were read, and none of them changed data. */
  isHarmless: boolean;
}

/** The maximum number of listed transactions, and the maximum length of each text in characters. */
export const MAX_ERRANT = { listed: 8, gtid: 100, gtids: 400, statement: 120 } as const;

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

/**
 * Cuts a rebuild's report off before the statements that `formatErrant` lists. This works on text because agents of all
 * versions send the report as text.
 */
export function withoutStatements(report: string): string {
  return report.replace(/(\d errant transactions?)[^]*/, "$1");
}
