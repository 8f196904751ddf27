/**
 * Synchronous durability on real servers: what a client was told is done is there after every failover, whoever was
 * killed. Eight writers write as fast as they can; each keeps the numbers that were acknowledged to it.
 * Spec: SYNC-1, SYNC-3
 */
import { afterEach, describe, expect, onTestFinished } from "vitest";
import { type CreateOptions, type RealCluster, SHORTER_TIMING } from "../../support/harness/cluster.ts";
import { openSession } from "../../support/harness/session.ts";
import { notYet, until } from "../../support/harness/until.ts";
import { WRITERS, connectorWriter } from "../../support/servers/writers.ts";
import type { Stage } from "../../support/harness/stage.ts";
import type { Writer } from "../../support/harness/writer.ts";
import { test } from "../../support/servers/fixtures.ts";

let writers: Writer | null = null;
let running: RealCluster | null = null;

afterEach(async () => {
  writers?.abandon();
  await running?.end();
});

async function loaded(stage: Stage, create: CreateOptions): Promise<RealCluster> {
  const cluster = await stage.cluster({ create });
  running = cluster;
  await cluster.untilOnline();
  await cluster.untilSettled();
  writers = connectorWriter(cluster.connectorPort);
  await writers.createTable();
  writers.start();
  await writers.more(300);
  return cluster;
}

async function theRest(): Promise<number[]> {
  await writers?.more(100);
  await writers?.stop();
  return (await writers?.lost()) ?? [-1];
}

describe("with synchronous replication to two replicas, no acknowledged write is lost", () => {
  test("when the primary's server is killed, and then at once the server of its successor", async ({ stage }) => {
    const cluster = await loaded(stage, { durability: "sync" });
    await cluster.host("db1").kill();
    const first = await cluster.untilPrimary({ afterEpoch: 1 });
    await writers?.more(1);
    await cluster.host(first.primary ?? "").kill();
    // Two of three have been primary and died: the last one may hold too little alone, and waits for one of them.
    await cluster.untilPrimary({ afterEpoch: first.epoch, deadlineMs: 60_000 });
    // Where it held enough, both of the others are out, and nobody acknowledges to it until an operator brings one back.
    const { status, stderr } = await cluster.rex(["recover"]);
    expect({ status, stderr }).toMatchObject({ status: 0 });
    expect(await theRest()).toEqual([]);
  });

  // Spec: OPEN-12
  test("when the primary dies holding a replicated lock that blocks every login", async ({ stage }) => {
    const cluster = await loaded(stage, { durability: "sync" });
    const session = openSession(cluster.connectorPort);
    onTestFinished(() => session.cut("over"));
    await session.client.connect();
    // As VACUUM FULL does.
    await session.client.query("BEGIN; LOCK pg_authid");
    await writers?.more(100);
    await cluster.host("db1").kill();
    await cluster.untilPrimary({ afterEpoch: 1 });
    expect(await theRest()).toEqual([]);
    await cluster.untilOnline(() => ["db1"]);
  });

  test("when the primary's server and one replica's server are killed at the same time", async ({ stage }) => {
    const cluster = await loaded(stage, { durability: "sync" });
    await Promise.all([cluster.host("db1").kill(), cluster.host("db3").kill()]);
    const { primary } = await cluster.untilPrimary({ afterEpoch: 1, deadlineMs: 60_000 });
    expect(["db1", "db2", "db3"]).toContain(primary);
    expect(await theRest()).toEqual([]);
  });
});

test("with `sync 2`, the remaining replica takes over with every acknowledged write when the primary and a replica are killed", async ({
  stage,
}) => {
  const cluster = await loaded(stage, { durability: "sync", sync: { k: 2, onLoss: "degrade" } });
  await Promise.all([cluster.host("db1").kill(), cluster.host("db3").kill()]);
  await cluster.untilPrimary({ afterEpoch: 1 });
  expect(await theRest()).toEqual([]);
});

// Spec: SYNC-5
test("with synchronous replication, writes wait when both replicas crash, until they return", async ({ stage }) => {
  const cluster = await loaded(stage, { durability: "sync", settings: SHORTER_TIMING });
  await Promise.all(["db2", "db3"].map((name) => cluster.host(name).crash()));
  const before = writers?.acks.length ?? 0;
  await until("the replicas' absence", { deadlineMs: 30_000, everyMs: 100 }, async () => {
    const { datasources } = await cluster.status();
    const failed = datasources.filter(({ state }) => state === "failed").length;
    return failed === 2 || notYet(`${failed} of 2 are FAILED`);
  });
  const { primary, durability } = await cluster.status();
  expect({ primary, k: durability.k }).toEqual({ primary: "db1", k: 1 });
  // At most those whose acknowledgements were on their way.
  expect((writers?.acks.length ?? 0) - before).toBeLessThanOrEqual(10 * WRITERS);
  await Promise.all(["db2", "db3"].map((name) => cluster.host(name).start()));
  expect(await theRest()).toEqual([]);
});
