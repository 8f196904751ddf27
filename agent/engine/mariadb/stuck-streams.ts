/**
 * Frees the dump threads that a race in MariaDB leaves hanging. If the only semi-synchronous stream ends right after it
 * began, the ACK receiver thread stays asleep, and the dump thread waits for it in `Ack_receiver::remove_slave`. `KILL`
 * does not end that wait, and every later connection of the same replica waits for that dump thread. Only a
 * semi-synchronous stream with another server id wakes the ACK receiver, so the agent briefly opens one. Spec: SYNC-11
 */
import { Deadline } from "../../os/deadline.ts";
import type { ServerConnection } from "../binlog/connection/connection.ts";
import { killSession } from "../binlog/server/sessions.ts";
import { pause, until } from "../../os/wait.ts";

const STEP_TIMEOUT_MS = 5_000;
const POLL_MS = 20;
/** Every dump thread passes through this state when it ends. */
const ENDING_THREADS_SQL =
  "SELECT id FROM information_schema.processlist WHERE state = 'Waiting to finalize termination'";
const CONFIRM_MS = 200;

/** With heartbeats, the server ends the stream even if the agent dies first. */
export const ACT_AS_REPLICA_SQL = `SET @rpl_semi_sync_slave = 1, @mariadb_slave_capability = 4,
  @master_binlog_checksum = @@global.binlog_checksum, @master_heartbeat_period = 500000000`;

/**
 * The position that the agent's own stream requests: the start of the oldest file. The server counts a requested
 * position as acknowledged, so it must be before all waiting commits. That is so here, because a hanging thread keeps
 * its own file from being purged.
 */
const OLDEST_POSITION = { file: "", position: 4 };

/**
 * Each attempt uses a new server id, in case its thread hangs too. Read as IPv4 addresses, these ids are in a reserved
 * range.
 */
const SERVER_IDS = { first: 0xf000_0000, count: 0x100_0000 };

/** Returns how many threads were freed. Both connections go to the primary; `replica` uses the replication account. */
export async function freeStreams(connection: ServerConnection, replica: ServerConnection): Promise<number> {
  const listEnding = async () =>
    (await connection.query(ENDING_THREADS_SQL, STEP_TIMEOUT_MS)).map(({ id }) => String(id));
  const stuck = await listEnding();
  const isStillStuck = async () => (await listEnding()).some((id) => stuck.includes(id));
  if (stuck.length === 0) return 0;
  await pause(CONFIRM_MS);
  if (!(await isStillStuck())) return 0;
  await replica.query(ACT_AS_REPLICA_SQL, STEP_TIMEOUT_MS);
  const session = replica.id;
  if (session === null) throw new Error("the connection was lost");
  try {
    const serverId = SERVER_IDS.first + (session % SERVER_IDS.count);
    await replica.requestBinlog({ ...OLDEST_POSITION, serverId, staysOpen: true }, STEP_TIMEOUT_MS);
    // A stream that ends before the ACK receiver has seen it would hang like the others.
    if (
      !(await until({ everyMs: POLL_MS, deadline: new Deadline(STEP_TIMEOUT_MS) }, async () => !(await isStillStuck())))
    )
      throw new Error(`the dump threads ${stuck.join(", ")} do not end`);
    return stuck.length;
  } finally {
    // If the connection is gone, the server may have restarted, and the session id may now belong to a client.
    if (replica.isUp) await killSession({ connection }, session, STEP_TIMEOUT_MS);
  }
}
