/** The steps that prepare a MySQL server for a stop, before it is sent a signal. */
import { Deadline } from "../../os/deadline.ts";
import { isEnabled, type ServerConnection, columnText, type QueryFn } from "../binlog/connection/connection.ts";
import { untilAllIsSent } from "../binlog/replication/sending.ts";
import { killSession } from "../binlog/server/sessions.ts";
import { prepareShutdown } from "./applier.ts";
import { recordLogEnd } from "./log-end.ts";
import { pause, until } from "../../os/wait.ts";

const POLL_EVERY_MS = 5;
/** The time that the server needs to notice that its last session has ended. */
const LAST_SESSION_MS = 20;

/**
 * How long replicas get to receive the rest of an unencrypted log. It is short, because they can still fetch that log
 * after the stop.
 */
const SEND_WAIT_MS = 100;

const SETTINGS_SQL = `SELECT @@global.read_only AS read_only, @@version AS version,
  @@global.binlog_encryption AS is_encrypted`;
const RUNNING_SQL = `SELECT id AS id FROM information_schema.processlist
  WHERE user <> 'system user' AND command IN ('Query', 'Execute') AND id <> CONNECTION_ID()`;

/**
 * Ends the commits in progress and blocks new ones, while replicas still stream and acknowledge. A shutdown would
 * instead stop waiting for replicas, and report success to the clients.
 *
 * `isDone` tells the caller that it can kill the server. That applies in a switch, where flushing InnoDB's tables is
 * left to the next start. A clean shutdown would then only wait, for a second or more, for its threads to wake up.
 * Spec: SWITCH-4
 */
export async function endCommits(
  connection: ServerConnection,
  timeoutMs: number,
  { dataDirectory, isForSwitch }: { dataDirectory: string; isForSwitch: boolean },
): Promise<{ isDone: boolean }> {
  const deadline = new Deadline(timeoutMs);
  const query: QueryFn = (sql) => connection.query(sql, deadline.remainingMs);
  const [settings = {}] = await query(SETTINGS_SQL);
  for (const { id } of await query(RUNNING_SQL)) await killSession({ connection }, Number(id), deadline.remainingMs);
  // This statement waits for the commits that are in progress.
  await query("SET GLOBAL super_read_only = 1");
  // In a switch, `read_only` does not prove that this is a replica: an abandoned demotion may have set it.
  if (isEnabled(settings["read_only"]) && !isForSwitch) {
    // If this fails, the shutdown only takes longer.
    await prepareShutdown({ connection, deadline }, dataDirectory).catch(() => {});
    return { isDone: false };
  }
  const [version, isEncrypted] = [columnText(settings["version"]), isEnabled(settings["is_encrypted"])];
  const isRecorded = await recordLogEnd(query, { dataDirectory, version, isEncrypted });
  // An encrypted log cannot be fetched afterwards, so replicas get more time to receive it.
  await untilAllIsSent(query, new Deadline(isEncrypted ? deadline.remainingMs / 2 : SEND_WAIT_MS));
  if (!isRecorded || !isForSwitch) return { isDone: false };
  // Without this flush, non-InnoDB tables would be marked as crashed.
  await query("FLUSH LOCAL TABLES");
  return { isDone: true };
}

/**
 * Ends all sessions, including those of replicas and the event scheduler, and admits no new ones. A server that is
 * stopped while it has a session waits two seconds for it, and up to ten for a replica.
 */
export async function endAllSessions(connection: ServerConnection, timeoutMs: number): Promise<void> {
  const deadline = new Deadline(timeoutMs);
  const query = (sql: string) => connection.query(sql, deadline.remainingMs);
  await query("SET GLOBAL offline_mode = ON");
  // This fails if the scheduler is disabled.
  await query("SET GLOBAL event_scheduler = OFF").catch(() => {});
  // `offline_mode` spares the sessions of administrators, including the agent's own.
  const othersSql =
    "SELECT id AS id FROM information_schema.processlist WHERE user <> 'system user' AND id <> CONNECTION_ID()";
  const listSessions = async () => (await query(othersSql)).map(({ id }) => String(id));
  const first = new Set(await listSessions());
  await until({ everyMs: POLL_EVERY_MS }, async (attemptIndex) => {
    const left = attemptIndex === 0 ? [...first] : await listSessions();
    for (const id of left) await query(`KILL CONNECTION ${id}`).catch(() => {});
    // Only wait for the original sessions, because some clients keep reconnecting at once.
    return !left.some((id) => first.has(id));
  });
  connection.discard();
  await pause(LAST_SESSION_MS);
}
