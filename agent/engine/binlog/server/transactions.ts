/** Lists the open transactions and running statements of a server's clients, and its running events. */
import { LONG_TRANSACTION_MS } from "#shared/domain/transactions.ts";
import type { Deadline } from "../../../os/deadline.ts";
import type { OpenTransactions } from "../../driver.ts";
import { hasTooFewReplicas, readSemiSyncState } from "../conditions/semi-sync.ts";
import type { QueryFn, Row } from "../connection/connection.ts";
import { IS_EVENT_SQL, type RunningEvents } from "./running-events.ts";
import {
  AWAITING_REPLICA_SQL,
  describeSession,
  SESSION_COLUMNS,
  killSession,
  isClientSql,
  type SessionContext,
  TRANSACTIONS_EVERY_MS,
} from "./sessions.ts";
import { pause, until } from "../../../os/wait.ts";
import type { Transaction } from "#shared/domain/messages.ts";

export interface TransactionContext extends SessionContext {
  events: RunningEvents;
}

/** `trx_started` is in the host's local time, whatever the session's time zone is. */
const LIST_SQL = `
  SELECT ${SESSION_COLUMNS}, ${IS_EVENT_SQL} AS is_event,
    GREATEST(p.time, COALESCE(TIMESTAMPDIFF(SECOND, t.trx_started, CONVERT_TZ(UTC_TIMESTAMP(), '+00:00', 'SYSTEM')), 0)) AS age
  FROM information_schema.processlist p LEFT JOIN information_schema.innodb_trx t ON t.trx_mysql_thread_id = p.id
  WHERE (p.command IN ('Query', 'Execute', 'Killed') OR t.trx_id IS NOT NULL OR ${IS_EVENT_SQL})`;

/** The thread states of a commit, on MariaDB and on MySQL. */
const COMMITTING_SQL = `${AWAITING_REPLICA_SQL} OR state IN ('Commit', 'waiting for handler commit')`;

/** Call this at most once every TRANSACTIONS_EVERY_MS. */
export async function listTransactions(sessions: TransactionContext, ms: number): Promise<Transaction[]> {
  const rows = await sessions.connection.query(`${LIST_SQL} AND ${isClientSql(sessions.replicationUser)}`, ms);
  const spared = new Set(sessions.ownSessionIds());
  sessions.events.record(rows.filter((row) => Number(row["is_event"]) === 1).map(({ id }) => Number(id)));
  const describe = (row: Row): Transaction => {
    const found = describeSession(row);
    const ageMs = sessions.events.minAgeMs(found.session);
    return ageMs === undefined ? found : { ...found, client: "event", ageMs: Math.max(ageMs, found.ageMs) };
  };
  return rows.map(describe).filter(({ session }) => !spared.has(session));
}

/**
 * An event that is seen for the first time may have been running for hours. So this repeats the listing until each such
 * event has ended or is known to be long.
 */
function listWithEventAges(sessions: TransactionContext, deadline: Deadline): Promise<Transaction[]> {
  let first: Set<number> | undefined;
  const isYoungEvent = ({ session, ageMs }: Transaction): boolean =>
    ageMs < LONG_TRANSACTION_MS && sessions.events.minAgeMs(session) !== undefined;
  return until({ everyMs: TRANSACTIONS_EVERY_MS }, async () => {
    const found = await listTransactions(sessions, deadline.remainingMs);
    const young = found.filter(isYoungEvent).map(({ session }) => session);
    first ??= new Set(young);
    return !young.some((session) => first?.has(session)) && found;
  });
}

/**
 * Calls `use` with functions that list and terminate open transactions. InnoDB refreshes its cached list of
 * transactions only after a time without reads. So each listing is followed by a pause, and the next listing, or the
 * switch's session block, gets fresh data.
 */
export async function withTransactions<T>(
  sessions: TransactionContext,
  deadline: Deadline,
  use: (open: OpenTransactions) => Promise<T>,
): Promise<T> {
  let refreshed: Promise<void> | null = null;
  const result = await use({
    list: async () => {
      const found = await (refreshed?.then(() => listTransactions(sessions, deadline.remainingMs)) ??
        listWithEventAges(sessions, deadline));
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
  await Promise.resolve(refreshed);
  return result;
}
