/** Waits until a primary's dump threads have sent the whole binary log. */
import type { Deadline } from "../../../os/deadline.ts";
import { until } from "../../../os/wait.ts";
import type { QueryFn } from "../connection/connection.ts";

const POLL_EVERY_MS = 5;
const SENDING_SQL = `SELECT 1 FROM information_schema.processlist
  WHERE command LIKE 'Binlog Dump%' AND state NOT LIKE '%has sent all%'`;

/** Returns whether all dump threads were waiting for new events before the timeout. */
export async function untilAllIsSent(query: QueryFn, timeout: Deadline): Promise<boolean> {
  const isSent = async () => (await query(SENDING_SQL)).length === 0;
  const asLongAs = () => !timeout.isExpired;
  return asLongAs() && (await until({ everyMs: POLL_EVERY_MS, asLongAs }, isSent)) === true;
}
