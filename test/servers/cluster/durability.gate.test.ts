/**
 * Durability that is changed while clients write, on real servers: from the moment at which it is promised nothing that was
 * acknowledged is lost, and when it has been withdrawn no commit waits for anybody.
 */
import { afterEach, expect } from "vitest";
import type { RealCluster } from "../../support/harness/cluster.ts";
import { withSession } from "../../support/harness/session.ts";
import { notYet, until } from "../../support/harness/until.ts";
import type { Writer } from "../../support/harness/writer.ts";
import { connectorWriter } from "../../support/servers/writers.ts";
import { test } from "../../support/servers/fixtures.ts";

let writers: Writer | null = null;
let running: RealCluster | null = null;

afterEach(async () => {
  writers?.abandon();
  await running?.end();
});

async function set(cluster: RealCluster, ...words: string[]): Promise<string> {
  const { status, stdout, stderr } = await cluster.rex(["set", "durability", ...words]);
  expect({ status, stderr }).toEqual({ status: 0, stderr: "" });
  return stdout;
}

/** Whom each server waits for, by its own word. */
async function standbyNames(cluster: RealCluster): Promise<string[]> {
  const names = cluster.servers.map(({ port }) =>
    withSession({ port, deadlineMs: 20_000 }, async (client) => {
      const { rows } = await client.query<{ value: string }>(
        "select current_setting('synchronous_standby_names') as value",
      );
      return rows[0]?.value ?? "";
    }),
  );
  return Promise.all(names);
}

// Spec: SYNC-8, SYNC-9
test("after a change to sync, acknowledged writes survive a killed primary; after a change back, commits wait for no replica", async ({
  stage,
}) => {
  const cluster = await stage.cluster({});
  running = cluster;
  await cluster.untilOnline();
  expect(await standbyNames(cluster)).toEqual(["", "", ""]);
  const clients = connectorWriter(cluster.connectorPort);
  writers = clients;
  await clients.createTable();
  clients.start();
  await clients.more(300);

  expect(await set(cluster, "sync")).toContain("IS SYNCHRONOUS");
  expect((await cluster.status()).durability).toMatchObject({ mode: "sync", goal: "sync", k: 1, settled: true });
  expect((await standbyNames(cluster)).map((value) => value.startsWith("ANY 1"))).toEqual([true, true, true]);
  await clients.more(300);
  await cluster.host("db1").kill();
  const { epoch } = await cluster.untilPrimary({ afterEpoch: 1 });
  await clients.more(100);

  const { status, stderr } = await cluster.rex(["recover"]);
  expect({ status, stderr }).toMatchObject({ status: 0 });
  expect(await set(cluster, "async")).toContain("IS ASYNCHRONOUS");
  await cluster.untilOnline();
  // Nothing is asked about any more when all hold what was acknowledged.
  const { durability } = await cluster.untilSettled();
  expect(durability).toEqual({ mode: "async", goal: "async", k: 0, members: [], settled: true });
  await until("servers that wait for nobody", { deadlineMs: 30_000, everyMs: 50 }, async () => {
    const names = await standbyNames(cluster);
    return names.every((value) => value === "") || notYet(names.join(" | "));
  });

  // No commit waits any more: with both replicas dead the primary continues.
  const primary = (await cluster.status()).primary;
  const replicas = cluster.servers.map(({ member }) => member).filter((member) => member !== primary);
  await Promise.all(replicas.map((name) => cluster.host(name).crash()));
  await clients.more(200);
  await clients.stop();
  expect((await cluster.status()).epoch).toBe(epoch);
  expect(await clients.lost()).toEqual([]);
});
