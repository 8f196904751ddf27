/** What is done before a MariaDB server gets its signal in a switch. */
import { Deadline } from "../../os/deadline.ts";
import type { ServerConnection, Ask } from "../binlog/connection/connection.ts";
import { untilAllIsSent } from "../binlog/replication/sending.ts";

/** The share of the time for which replicas that lag are waited for. */
const FOR_SENDING = 1 / 3;

/**
 * SIGTERM ends the dump threads together with the sessions, so the last commit of a client that has slipped through the session block
 * may reach no replica. This shutdown ends them last. It waits for each, and so is not used while a replica lags. Spec: SWITCH-4
 */
export async function shutDownAfterSending(connection: ServerConnection, ms: number): Promise<void> {
  const deadline = new Deadline(ms);
  const ask: Ask = (sql) => connection.ask(sql, deadline.remainingMs);
  if (await untilAllIsSent(ask, new Deadline(ms * FOR_SENDING))) await ask("SHUTDOWN WAIT FOR ALL SLAVES");
}
