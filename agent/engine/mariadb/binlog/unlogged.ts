/**
 * Transactions that a replica has applied and not logged. A session that logs statements logs one that changes no row
 * too, and a replica, which logs rows, has nothing to log for it.
 */
import { readKept } from "../server/kept.ts";
import { type Gtid, lastOf } from "./gtid.ts";

/** The last transaction that replication has applied, if there was nothing to log for it; null otherwise. */
export function unloggedIn(dataDirectory: string, written: readonly Gtid[], replicated: readonly Gtid[]): Gtid | null {
  const [logged, applied] = [lastOf(written), lastOf(replicated)];
  if (logged === null || applied === null) return null;
  // Every reign begins with a row. A log that lacks that has lost something, and so has one that had stopped.
  const isSamePrimary = applied.domain === logged.domain && applied.server === logged.server;
  return isSamePrimary && applied.sequence > logged.sequence && !readKept(dataDirectory).hasLogGap ? applied : null;
}
