/** The shutdown that a switch tries on a MariaDB server before it sends a signal. */
import { Deadline } from "../../os/deadline.ts";
import type { ServerConnection, Ask } from "../binlog/connection/connection.ts";
import { untilAllIsSent } from "../binlog/replication/sending.ts";

/** The fraction of the timeout that is spent waiting for lagging replicas. */
const FOR_SENDING = 1 / 3;

/**
 * SIGTERM ends the dump threads together with the sessions, so the last commit of a client that slipped through the
 * session block might reach no replica. This shutdown ends the dump threads last. It waits for all of them, so it is
 * not used while a replica lags. Spec: SWITCH-4
 */
export async function shutDownAfterSending(connection: ServerConnection, ms: number): Promise<void> {
  const deadline = new Deadline(ms);
  const ask: Ask = (sql) => connection.ask(sql, deadline.remainingMs);
  if (await untilAllIsSent(ask, new Deadline(ms * FOR_SENDING))) await ask("SHUTDOWN WAIT FOR ALL SLAVES");
}
