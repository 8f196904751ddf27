/** A dataservice for one test of ordinary, heavy work. */
import { appendFileSync } from "node:fs";
import { join } from "node:path";
import { expect, onTestFinished } from "vitest";
import { type CreateOptions, DATASERVICE, type RealCluster } from "../../../harness/cluster.ts";
import type { Database, SqlClient } from "../../../harness/database.ts";
import { optionFileOf } from "../../../harness/mariadb.ts";
import type { RealMember } from "../../../harness/postgres.ts";
import { startReadOnly } from "../../../harness/server.ts";
import { Stage } from "../../../harness/stage.ts";

export const SYNC_1: CreateOptions = { durability: "sync", sync: { k: 1, onLoss: "block" } };

/** `lines` are added to each server's configuration. */
export async function clusterOf(
  database: Database,
  { lines = [], ...options }: { count?: number; create?: CreateOptions; lines?: string[] },
): Promise<RealCluster> {
  const stage = await Stage.open(() => {}, database);
  onTestFinished(async () => expect(await stage.end()).toEqual([]));
  const fileOf = (member: RealMember) =>
    database.engine === "postgres" ? join(member.dataDirectory, "postgresql.conf") : optionFileOf(member);
  const cluster = await stage.cluster({
    ...options,
    startServers: (members, pristine) => {
      for (const member of members) appendFileSync(fileOf(member), `\n${lines.join("\n")}\n`);
      return startReadOnly(members, pristine);
    },
  });
  await cluster.untilOnline();
  return cluster;
}

export function memberOf(cluster: RealCluster, name: string): RealMember {
  return cluster.host(name).plan.server!.member;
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
