/** The steps that prepare a MariaDB server for a stop, before it is sent a signal. */
import { Deadline } from "../../os/deadline.ts";
import type { ServerConnection, QueryFn } from "../binlog/connection/connection.ts";
import { untilAllIsSent } from "../binlog/replication/sending.ts";
import { readMetadata } from "../binlog/server/metadata.ts";
import type { Dialect } from "../binlog/dialect.ts";
import { MARIADB_SEMI_SYNC } from "./semi-sync.ts";

const QUERY_TIMEOUT_MS = 250;

/**
 * Has the server killed if commits wait. A shutdown ends the sessions one by one, and the end of a group's leader
 * reports success to those that are left. Spec: FENCE-1
 */
export const findWaitingCommits: Dialect["endCommits"] = async (connection, ms, { dataDirectory }) => {
  const query: QueryFn = (sql) => connection.query(sql, Math.min(ms, QUERY_TIMEOUT_MS));
  const mayWait = readMetadata(dataDirectory).awaited > 0;
  return { isDone: mayWait && (await MARIADB_SEMI_SYNC.isLogLocked?.(query).catch(() => false)) === true };
};

/** The fraction of the timeout that is spent waiting for lagging replicas. */
const SEND_WAIT_FRACTION = 1 / 3;

/**
 * Runs `SHUTDOWN WAIT FOR ALL SLAVES`, which ends the dump threads last. SIGTERM ends them together with the sessions,
 * so the last commit of a client that reconnected during the switch might reach no replica. The statement waits for
 * every replica, so this does nothing while one lags. Spec: SWITCH-4
 */
export async function shutDownAfterSending(connection: ServerConnection, timeoutMs: number): Promise<void> {
  const deadline = new Deadline(timeoutMs);
  const query: QueryFn = (sql) => connection.query(sql, deadline.remainingMs);
  if (await untilAllIsSent(query, new Deadline(timeoutMs * SEND_WAIT_FRACTION)))
    await query("SHUTDOWN WAIT FOR ALL SLAVES");
}
