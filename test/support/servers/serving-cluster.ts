/** A replicated cluster that is already running, and that was set up without Interrex. */
import { appendFileSync, rmSync } from "node:fs";
import { join } from "node:path";
import type { RealMember } from "../harness/postgres.ts";
import type { Pristine } from "../harness/pristine.ts";
import { launchServer } from "../harness/server.ts";
import { withSession } from "../harness/session.ts";
import { notYet, until } from "../harness/until.ts";

const READY_MS = 30_000;
const POLL_EVERY_MS = 20;
const QUERY_TIMEOUT_MS = 20_000;

/** Starts the first member writable, and the others as its replicas; waits until they stream. */
export async function startServing(members: readonly RealMember[], pristine: Pristine): Promise<void> {
  const [primary, ...replicas] = members;
  if (!primary) throw new Error("a cluster has at least one member");
  rmSync(join(primary.dataDirectory, "standby.signal"));
  for (const replica of replicas) {
    const conninfo = `primary_conninfo = 'host=${primary.host} port=${primary.port} user=postgres application_name=${replica.name}'`;
    appendFileSync(join(replica.dataDirectory, "postgresql.auto.conf"), `${conninfo}\n`);
  }
  await Promise.all(members.map((member) => launchServer(member, pristine)));
  await until("the replicas stream", { deadlineMs: READY_MS, everyMs: POLL_EVERY_MS }, async () => {
    const streaming = await countStreams(primary.port).catch(() => 0);
    return streaming === replicas.length || notYet(`${streaming} of ${replicas.length} do`);
  });
}

function countStreams(port: number): Promise<number> {
  return withSession({ port, deadlineMs: QUERY_TIMEOUT_MS }, async (client) => {
    const { rows } = await client.query<{ count: number }>(
      "select count(*)::int as count from pg_stat_replication where state = 'streaming'",
    );
    return rows[0]?.count ?? 0;
  });
}
