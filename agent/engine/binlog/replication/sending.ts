/** What a primary's dump threads have still to send. */
import type { Deadline } from "../../../os/deadline.ts";
import { until } from "../../../os/wait.ts";
import type { Ask } from "../connection/connection.ts";

const POLL_EVERY_MS = 5;
const SENDING_SQL = `SELECT 1 FROM information_schema.processlist
  WHERE command LIKE 'Binlog Dump%' AND state NOT LIKE '%has sent all%'`;

/** Resolves with whether all of them came to wait for new events in time. */
export async function untilAllIsSent(ask: Ask, patience: Deadline): Promise<boolean> {
  const isSent = async () => (await ask(SENDING_SQL)).length === 0;
  const asLongAs = () => !patience.isOver;
  return asLongAs() && (await until({ everyMs: POLL_EVERY_MS, asLongAs }, isSent)) === true;
}
