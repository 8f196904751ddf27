/** Lists the open transactions and running statements of a server's clients. */
import type { Transaction } from "#shared/domain/transactions.ts";
import type { Deadline } from "../../../os/deadline.ts";
import type { OpenTransactions } from "../../driver.ts";
import { hasTooFewReplicas, readSemiSyncState } from "../conditions/semi-sync.ts";
import type { QueryFn } from "../connection/connection.ts";
import {
  AWAITING_REPLICA_SQL,
  describeSession,
  SESSION_COLUMNS,
  killSession,
  isClientSql,
  type SessionContext,
  TRANSACTIONS_EVERY_MS,
} from "./sessions.ts";
import { pause } from "../../../os/wait.ts";

/** `trx_started` is in the host's local time, whatever the session's time zone is. */
const LIST_SQL = `
  SELECT ${SESSION_COLUMNS},
    GREATEST(p.time, COALESCE(TIMESTAMPDIFF(SECOND, t.trx_started, CONVERT_TZ(UTC_TIMESTAMP(), '+00:00', 'SYSTEM')), 0)) AS age
  FROM information_schema.processlist p LEFT JOIN information_schema.innodb_trx t ON t.trx_mysql_thread_id = p.id
  WHERE (p.command IN ('Query', 'Execute', 'Killed') OR t.trx_id IS NOT NULL)`;

/** The thread states of a commit, on MariaDB and on MySQL. */
const COMMITTING_SQL = `${AWAITING_REPLICA_SQL} OR state IN ('Commit', 'waiting for handler commit')`;

/** Call this at most once every TRANSACTIONS_EVERY_MS. */
export async function listTransactions(sessions: SessionContext, ms: number): Promise<Transaction[]> {
  const rows = await sessions.connection.query(`${LIST_SQL} AND ${isClientSql(sessions.replicationUser)}`, ms);
  const spared = new Set(sessions.ownSessionIds());
  return rows.map(describeSession).filter(({ session }) => !spared.has(session));
}

/**
 * Calls `use` with functions that list and terminate open transactions. InnoDB refreshes its cached list of
 * transactions only after a time without reads. So each listing is followed by a pause, and the next listing, or the
 * switch's session block, gets fresh data.
 */
export async function withTransactions<T>(
  sessions: SessionContext,
  deadline: Deadline,
  use: (open: OpenTransactions) => Promise<T>,
): Promise<T> {
  let refreshed = Promise.resolve();
  const result = await use({
    list: async () => {
      await refreshed;
      const found = await listTransactions(sessions, deadline.remainingMs);
      refreshed = pause(TRANSACTIONS_EVERY_MS);
      return found;
    },
    committing: async () => {
      const query: QueryFn = (sql) => sessions.connection.query(sql, deadline.remainingMs);
      const found = (await query(COMMITTING_SQL)).map(({ id }) => Number(id));
      if (found.length === 0) return found;
      // With too few replicas these commits might wait forever, so they are not reported as committing.
      return hasTooFewReplicas(await readSemiSyncState(query, { isSet: true, isReadOnly: false })) ? [] : found;
    },
    terminate: (session) => killSession(sessions, session, deadline.remainingMs),
  });
  await refreshed;
  return result;
}
