/** The shutdown that a switch tries on a MariaDB server before it sends a signal. */
import { Deadline } from "../../os/deadline.ts";
import type { ServerConnection, QueryFn } from "../binlog/connection/connection.ts";
import { untilAllIsSent } from "../binlog/replication/sending.ts";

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
