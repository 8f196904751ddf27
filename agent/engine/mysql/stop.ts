import { setTimeout as pause } from "node:timers/promises";
import { Deadline } from "../../os/deadline.ts";
import type { ServerConnection } from "../binlog/connection/connection.ts";
import { noteEnd } from "./encryption.ts";

const POLL_EVERY_MS = 5;
/** So long the server needs to notice the end of the last session. */
const LAST_SESSION_MS = 20;

/**
 * Ends all sessions, those of replicas and of the event scheduler included, and lets no new ones in. A server that is stopped while there is
 * one waits two seconds for it, and up to ten with replicas.
 */
export async function endAllSessions(connection: ServerConnection, ms: number, dataDirectory: string): Promise<void> {
  const deadline = new Deadline(ms);
  // Without it the stop does not count as one in good order.
  await noteEnd(connection, ms / 2, dataDirectory).catch(() => {});
  const say = (sql: string) => connection.ask(sql, deadline.remainingMs);
  await say("SET GLOBAL offline_mode = ON");
  // Refused where the scheduler is disabled.
  await say("SET GLOBAL event_scheduler = OFF").catch(() => {});
  // Administrators may still be there, and the agent itself.
  const others =
    "SELECT id AS id FROM information_schema.processlist WHERE user <> 'system user' AND id <> CONNECTION_ID()";
  const look = async () => (await say(others)).map(({ id }) => String(id));
  const first = new Set(await look());
  for (let left = [...first]; left.length > 0; left = await look()) {
    for (const id of left) await say(`KILL CONNECTION ${id}`).catch(() => {});
    // Some clients connect again at once, for ever.
    if (!left.some((id) => first.has(id))) break;
    await pause(POLL_EVERY_MS);
  }
  connection.discard();
  await pause(LAST_SESSION_MS);
}
