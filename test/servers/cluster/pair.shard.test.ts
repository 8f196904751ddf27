/** Two members with the default durability and the timing `economy`, on each engine. */
import { describe, expect, onTestFinished, test } from "vitest";
import { DEFAULT_SETTINGS } from "#shared/domain/settings.ts";
import { DATASERVICE, type RealCluster } from "../../support/harness/cluster.ts";
import type { Database } from "../../support/harness/database.ts";
import { ALL_DATABASES } from "../../support/harness/databases.ts";
import { freezeAll, thawAll } from "../../support/harness/freeze.ts";
import { pairOptions } from "../../support/harness/pair.ts";
import { until } from "../../support/harness/until.ts";
import { Writer } from "../../support/harness/writer.ts";
import { stageForTest } from "../../support/servers/fixtures.ts";

const { degradeMs } = DEFAULT_SETTINGS;

async function startPair(database: Database): Promise<{ cluster: RealCluster; writer: Writer }> {
  const cluster = await (await stageForTest(database)).cluster(pairOptions());
  await cluster.untilOnline();
  const open = () => database.open(cluster.connectorPort);
  const writer = new Writer({ open, sessions: 3, pauseMs: 100, retryPauseMs: 100 });
  onTestFinished(() => writer.abandon());
  await writer.createTable();
  writer.start();
  await untilProtected(cluster);
  return { cluster, writer };
}

async function untilProtected(cluster: RealCluster): Promise<void> {
  await until("commits to be protected", async () => (await cluster.status()).durability.settled);
}

async function eventsOf(cluster: RealCluster, kind: string) {
  return (await cluster.client.events(DATASERVICE, 0)).events.filter((event) => event.kind === kind);
}

describe.each(ALL_DATABASES)("a pair of $title", (database) => {
  // Spec: SYNC-13, SYNC-14
  test("keeps commits synchronous if only the replica's agent is down, but lets them continue without the replica if its server hangs", async () => {
    const { cluster, writer } = await startPair(database);
    const replica = cluster.host("db2");
    const before = (await eventsOf(cluster, "sync-degraded")).length;
    replica.killAgent();
    await until("the replica to be FAILED", async () => (await cluster.status()).datasources[1]?.state === "failed");
    await writer.more(30);
    expect((await cluster.status()).durability).toMatchObject({ k: 1, members: ["db2"] });
    expect(await eventsOf(cluster, "sync-degraded")).toHaveLength(before);
    await replica.start();
    await cluster.untilOnline();

    await freezeAll("the replica's server", () => replica.servers);
    onTestFinished(() => thawAll(replica.servers));
    const [missed] = await until("the end of the wait", async () => {
      const events = await eventsOf(cluster, "acknowledgements-missed");
      return events.length > 0 && events;
    });
    expect(missed?.data["forMs"]).toBeGreaterThanOrEqual(degradeMs);
    await writer.more(10);
    process.stdout.write(`${database.title}: commits waited ${Math.round(await writer.longestWaitMs())} ms\n`);
    thawAll(replica.servers);
    await untilProtected(cluster);
    await writer.stop();
    expect(writer.errors).toEqual([]);
    expect(await writer.lost()).toEqual([]);
  });

  // Spec: SYNC-15
  test("loses no commit if the replica crashes, the primary writes on alone and crashes too, and the replica returns first", async () => {
    const { cluster, writer } = await startPair(database);
    const [primary, replica] = [cluster.host("db1"), cluster.host("db2")];
    await replica.kill();
    await until("commits to continue", async () => (await cluster.status()).durability.members.length === 0);
    await replica.crash();
    await writer.more(20);
    await primary.kill();
    // Until PostgreSQL has a second process it may lack its lock file. It then counts as stopped, and its log is fetched.
    const processes = database.engine === "postgres" ? 2 : 1;
    await until("the primary's start", { everyMs: 2 }, () => primary.servers.length >= processes);
    await freezeAll("the starting server", () => primary.servers);
    onTestFinished(() => thawAll(primary.servers));
    await replica.start();
    const isAwaited = async () => (await cluster.status()).problems?.some(({ code }) => code === "commits-missing");
    await until("the wait for the primary", isAwaited);
    thawAll(primary.servers);
    await writer.more(10);
    await untilProtected(cluster);
    await writer.stop();
    expect(await cluster.status()).toMatchObject({ primary: "db1" });
    expect(await writer.lost()).toEqual([]);
    expect(await eventsOf(cluster, "possible-loss")).toEqual([]);
  });
});
