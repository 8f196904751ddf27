/** Ends client sessions. Replication, the server's own threads and the agent are spared. */
import type { ServerConnection } from "../connection/connection.ts";
import { codeOf, quoted } from "../connection/connection.ts";
import { isAcknowledgerSql } from "../replication/acknowledgers.ts";

/** Somebody else has ended the session. */
const NO_SUCH_THREAD = 1_094;

export interface Sessions {
  connection: ServerConnection;
  /** The account of replicas, and of the agents that watch this server. */
  replicationUser: string;
  own: () => number[];
}

export interface Session {
  id: number;
  /** Whether it executes a statement, or has left a transaction open. Only where that was asked for. */
  isBusy: boolean;
}

/** Sessions that are no client's. */
const OTHERS = "('Binlog Dump', 'Binlog Dump GTID', 'Daemon', 'Slave_IO', 'Slave_SQL', 'Slave_worker')";
const PLAIN = "SELECT p.id AS id, 0 AS busy FROM information_schema.processlist p";
const WITH_TRANSACTIONS = `
  SELECT p.id AS id, p.command IN ('Query', 'Execute') OR t.trx_id IS NOT NULL AS busy
  FROM information_schema.processlist p LEFT JOIN information_schema.innodb_trx t ON t.trx_mysql_thread_id = p.id`;

/**
 * InnoDB answers from a copy of its list of transactions, and renews that only if nobody has read it for 100 ms.
 */
export const TRANSACTIONS_EVERY_MS = 110;

/**
 * All client sessions. One that has only just connected is among them, before it has logged in. `asksTransactions`: at
 * most every TRANSACTIONS_EVERY_MS.
 */
export async function clientSessions(
  { connection, replicationUser, own }: Sessions,
  { ms, asksTransactions }: { ms: number; asksTransactions: boolean },
): Promise<Session[]> {
  const rows = await connection.ask(
    `${asksTransactions ? WITH_TRANSACTIONS : PLAIN}
     WHERE p.command NOT IN ${OTHERS} AND p.user NOT IN ('system user', 'event_scheduler', ${quoted(replicationUser)})
       AND NOT ${isAcknowledgerSql("p.user", replicationUser)} AND p.id <> CONNECTION_ID()`,
    ms,
  );
  const spared = new Set(own());
  return rows
    .map((row) => ({ id: Number(row["id"]), isBusy: Number(row["busy"]) === 1 }))
    .filter(({ id }) => !spared.has(id));
}

/**
 * Ends a session with all that it does. `KILL QUERY` is never used: a commit that waits for a replica would then be
 * acknowledged.
 */
export async function endSession({ connection }: Pick<Sessions, "connection">, id: number, ms: number): Promise<void> {
  try {
    await connection.ask(`KILL CONNECTION ${id}`, ms);
  } catch (error) {
    if (codeOf(error) !== NO_SUCH_THREAD) throw error;
  }
}

/** Ends all client sessions, and does not wait until they are gone. */
export async function endClients(sessions: Sessions, ms: number): Promise<void> {
  for (const { id } of await clientSessions(sessions, { ms, asksTransactions: false }))
    await endSession(sessions, id, ms);
}
