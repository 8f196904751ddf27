/** A dataservice for one test of ordinary, heavy work. */
import { appendFileSync } from "node:fs";
import { onTestFinished } from "vitest";
import { type CreateOptions, DATASERVICE, type RealCluster } from "../../support/harness/cluster.ts";
import type { Database, SqlClient } from "../../support/harness/database.ts";
import { startReadOnly } from "../../support/harness/server.ts";
import { stageForTest } from "../../support/servers/fixtures.ts";

export const SYNC_1: CreateOptions = { durability: "sync", sync: { k: 1, onLoss: "block" } };

/** `lines` are added to each server's configuration. */
export async function clusterOf(
  database: Database,
  { lines = [], ...options }: { count?: number; create?: CreateOptions; lines?: string[] },
): Promise<RealCluster> {
  const stage = await stageForTest(database);
  const cluster = await stage.cluster({
    ...options,
    startServers: (members, pristine) => {
      for (const member of members) appendFileSync(database.configFileOf(member), `\n${lines.join("\n")}\n`);
      return startReadOnly(members, pristine);
    },
  });
  await cluster.untilOnline();
  return cluster;
}

export async function clientAt(database: Database, port: number): Promise<SqlClient> {
  const session = database.open(port);
  onTestFinished(() => session.cut("the test is over"));
  await session.client.connect();
  return session.client;
}

export async function eventsOf(cluster: RealCluster) {
  return (await cluster.client.events(DATASERVICE, 0)).events;
}
