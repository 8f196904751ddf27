/**
 * The limit: PostgreSQL alone. A watcher in this process sees at once that the primary's server has ended, and opens a
 * replica on a connection that it has kept. Nobody decides anything, so nothing protects from a second writer.
 */
import { join } from "node:path";
import { setTimeout as pause } from "node:timers/promises";
import { isAlive, signal } from "../../../../agent/os/processes.ts";
import { readLockFile } from "../../../../agent/engine/postgres/host/postmaster.ts";
import { openSession, withSession } from "../../../support/harness/session.ts";
import { makeServers, serversOf, startReplicated } from "./replicated.ts";
import type { Plan, System } from "./system.ts";

const POLL_EVERY_MS = 1;
const WAKE_EVERY_MS = 5;
const CHECKPOINT_MS = 60_000;
const STARTUP_SQL = "SELECT pid FROM pg_stat_activity WHERE backend_type = 'startup'";

export async function startBare(plan: Plan): Promise<System> {
  const members = await makeServers(plan);
  await startReplicated(members, plan);
  const [primary, successor] = members;
  if (!primary || !successor) throw new Error("no members");
  const pid = readLockFile(primary.dataDirectory)?.pid ?? 0;
  const session = openSession(successor.port);
  await session.client.connect();
  const over = new AbortController();
  const { rows } = await session.client.query<{ pid: number }>(STARTUP_SQL);
  const promote = async (): Promise<void> => {
    const startup = rows[0]?.pid ?? null;
    // A server that is promoted just as it starts a receiver would sleep until its next attempt.
    const waking = setInterval(() => startup !== null && signal(startup, "SIGHUP"), WAKE_EVERY_MS);
    await session.client.query("SELECT pg_promote()").finally(() => clearInterval(waking));
  };
  const opened = promoteAtEnd(pid, promote, over.signal);
  return {
    servers: serversOf(members),
    homes: (member) => [join(plan.directory, member)],
    switchOver: async () => {
      // As the systems do, so that the stop has little left to write.
      await withSession({ port: primary.port, deadlineMs: CHECKPOINT_MS }, (client) => client.query("CHECKPOINT"));
      signal(pid, "SIGINT");
      await opened;
    },
    end: async () => {
      over.abort();
      await opened;
      session.cut("over");
    },
  };
}

export async function promoteAtEnd(pid: number, promote: () => Promise<unknown>, over: AbortSignal): Promise<void> {
  while (isAlive(pid)) {
    if (over.aborted) return;
    await pause(POLL_EVERY_MS);
  }
  await promote();
}
