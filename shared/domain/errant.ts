/** The transactions that a MariaDB or MySQL server has and its primary lacks, as its agent reports them. */

export interface ErrantTransaction {
  gtid: string;
  /** Its statements up to their first values, or the tables whose rows it has changed. */
  statement: string;
}

export interface Errant {
  count: number;
  /** All of them, as ranges. */
  gtids: string;
  /** The first ones. Those that may have changed data come first. */
  listed: ErrantTransaction[];
  /** How many could not be read: their binary log is purged or encrypted, or there are too many. */
  unread: number;
  /** Whether all were read, and none has changed data. */
  isHarmless: boolean;
}

/** How many transactions are listed, and the longest texts, in characters. */
export const MAX_ERRANT = { listed: 8, gtid: 100, gtids: 400, statement: 120 } as const;

/** For people: `2 errant transactions: 0-3-11 (FLUSH STATUS), 0-3-12 (INSERT app.t)`. */
export function errantText({ count, gtids, listed, unread }: Omit<Errant, "isHarmless">): string {
  const more = count - unread - listed.length;
  const parts = [
    ...listed.map(({ gtid, statement }) => `${gtid} (${statement})`),
    ...(more > 0 ? [`${more} more`] : []),
    ...(unread > 0 ? [`${unread} that cannot be read in its binary log`] : []),
  ];
  const all = count > listed.length ? ` (${gtids})` : "";
  return `${count} errant transaction${count === 1 ? "" : "s"}${all}: ${parts.join(", ")}`;
}

/** Cuts a rebuild's report off where `errantText` begins to list statements. Agents of all versions send the report as text. */
export function withoutStatements(report: string): string {
  return report.replace(/(\d errant transactions?)[^]*/, "$1");
}
