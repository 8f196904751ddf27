/** Writes that PostgreSQL does not make wait for a replica: the agent makes them wait, or their loss is named. */
import { appendFileSync } from "node:fs";
import { setTimeout as pause } from "node:timers/promises";
import { expect, test } from "vitest";
import { DATASERVICE } from "../../support/harness/cluster.ts";
import { POSTGRES } from "../../support/harness/database.ts";
import { withSession } from "../../support/harness/session.ts";
import { until } from "../../support/harness/until.ts";
import { stageForTest } from "../../support/servers/fixtures.ts";
import { startServer } from "../../tools/moved-sessions/rig.ts";
import { CancellingPair, PATIENCE, Request } from "../connector/cancelling.ts";

/** Longer than the agent needs to look at its server twice, and to report that. */
const NOTICE_MS = 4_000;

async function start() {
  const stage = await stageForTest(POSTGRES);
  const pair = await CancellingPair.start(stage, { create: { durability: "sync", sync: { k: 1, onLoss: "degrade" } } });
  const { cluster } = pair;
  const findLoss = async () =>
    (await cluster.client.incidents(DATASERVICE)).incidents.find(({ kind }) => kind !== "interruption")?.loss;
  const loseHost = async (afterEpoch = 1) => {
    await cluster.host("db1").crash();
    await cluster.untilPrimary({ afterEpoch });
    return until("the report", PATIENCE, () => findLoss().then((loss) => loss?.verdict !== "unknown" && loss));
  };
  return { stage, pair, cluster, findLoss, loseHost };
}

async function queryIn(port: number, database: string, sql: string) {
  const session = { port, login: { user: "postgres", database }, deadlineMs: PATIENCE.deadlineMs };
  return (await withSession(session, (client) => client.query(sql))).rows;
}

// Spec: WATCH-5
test("a subscription with default options loses no row when the link to the replica fails, and then the host", async () => {
  const { stage, pair, cluster, loseHost } = await start();
  const source = await startServer(stage, POSTGRES, (member) =>
    appendFileSync(POSTGRES.configFileOf(member), "wal_level = logical\n"),
  );
  const publish = (sql: string) => queryIn(source.port, "postgres", sql);
  const count = async (member: string) =>
    (await queryIn(cluster.member(member).port, "shop", "select from fed")).length;
  await publish(
    "create table fed (n int primary key); create publication feed for table fed; insert into fed select generate_series(1, 21)",
  );
  await pair.query("create database shop");
  for (const sql of [
    "create table fed (n int primary key)",
    `create subscription feed connection 'host=127.0.0.1 port=${source.port} user=postgres' publication feed`,
  ])
    await queryIn(cluster.member("db1").port, "shop", sql);
  await until("the copy", PATIENCE, async () => (await count("db2")) === 21);
  await pause(2 * NOTICE_MS);
  await pair.stallReplica();
  for (let n = 22; n <= 42; n += 1) await publish(`insert into fed values (${n})`);
  await pause(2_000);
  const { verdict } = await loseHost();
  await publish("insert into fed values (43)");
  await until(
    "the newest row",
    PATIENCE,
    async () => (await queryIn(cluster.member("db2").port, "shop", "select from fed where n = 43")).length === 1,
  );
  const missing = await queryIn(
    cluster.member("db2").port,
    "shop",
    "select generate_series(1, 43) except select n from fed",
  );
  expect([missing, verdict]).toEqual([[], "none"]);
});

// Spec: LOSS-4
test("a switch, a rolling restart and a failover name the unlogged tables that had rows, in every database", async () => {
  const { pair, cluster, findLoss, loseHost } = await start();
  await pair.query('create database "Web shop"');
  await pair.query("create unlogged table unused (id serial primary key, note text)");
  const fill = async (sql: string) => queryIn(cluster.member((await cluster.status()).primary).port, "Web shop", sql);
  const type = async (...words: string[]) => {
    const { status, stdout, stderr } = await cluster.rex([...words, "--yes"]);
    expect({ status, stderr }).toMatchObject({ status: 0, stderr: "" });
    await cluster.untilOnline();
    await cluster.untilSettled();
    return stdout;
  };
  expect(await type("switch")).not.toContain("UNLOGGED");
  expect(await findLoss()).toMatchObject({ verdict: "none" });

  await fill("create unlogged table carts as select generate_series(1, 1000)");
  expect((await cluster.rex(["validate"])).status).toBe(0);
  expect(await type("switch")).toContain('UNLOGGED TABLES: "Web shop".public.carts\n');
  expect(await fill("select from carts")).toEqual([]);
  expect((await findLoss())?.text).toMatch(/carts\. Nothing else was lost/);

  await fill(
    "do $$ begin for n in 1..2000 loop execute format('create unlogged table t%s as select 1', n); end loop; end $$",
  );
  expect(await type("restart", "--rolling")).toMatch(/UNLOGGED TABLES: .{100,300} and 1992 more\n/);

  await type("switch");
  await fill("insert into carts values (1)");
  // With thousands of tables the agent looks only every ten seconds.
  await pause(10_000 + NOTICE_MS);
  const { epoch } = await cluster.status();
  expect(await loseHost(epoch)).toMatchObject({ verdict: "possible", text: expect.stringContaining("carts.") });
});

// Spec: LOSS-4
test("a wait that was cancelled past the connector makes the report of a failover say that a commit may be lost", async () => {
  const { pair, loseHost } = await start();
  const client = await pair.connect("db1");
  await pair.stallReplica();
  const commit = new Request(client.query("insert into t values (1)"));
  await pause(2_000);
  await pair.query("select pg_cancel_backend(pid) from pg_stat_activity where wait_event = 'SyncRep'");
  expect(await commit.ended).toBe("success");
  await pause(NOTICE_MS);
  expect(await loseHost()).toMatchObject({ verdict: "possible", text: expect.stringContaining("was cancelled") });
  expect(await pair.query("select from t", "db2")).toEqual([]);
});

test("commits that were still waiting, or whose cancels a connector has dropped, are no loss", async () => {
  const { pair, loseHost } = await start();
  const client = await pair.connect("db1");
  await pair.stallReplica();
  const commit = new Request(client.query("insert into t values (1)"));
  await pause(2_000);
  await pair.cancel(client, "db1");
  await pause(NOTICE_MS);
  expect(await loseHost()).toMatchObject({ verdict: "none" });
  expect(await commit.ended).not.toBe("success");
});

test.each(["role postgres", "database postgres"])(
  "synchronous_commit = local for the %s blocks no failover, and is reported as a possible loss",
  async (scope) => {
    const { pair, loseHost } = await start();
    await pair.query(`alter ${scope} set synchronous_commit = local`);
    await pair.query("select pg_reload_conf()");
    await pause(NOTICE_MS);
    await pair.stallReplica();
    await pair.query("insert into t values (1)");
    expect((await loseHost()).verdict).toMatch(/possible|certain/);
    expect(await pair.query("select from t", "db2")).toEqual([]);
  },
);

// Spec: SYNC-15
test("synchronous_commit = local for the whole server stops a failover, and its commits come back with its host", async () => {
  const { pair, cluster } = await start();
  await pair.query("alter system set synchronous_commit = local");
  await pair.query("select pg_reload_conf()");
  await pause(NOTICE_MS);
  await pair.stallReplica();
  await pair.query("insert into t values (1)");
  await cluster.host("db1").crash();
  await until("the refusal", PATIENCE, async () =>
    (await cluster.status()).problems?.some(({ code }) => code === "commits-missing"),
  );
  await cluster.host("db1").start();
  const { primary } = await cluster.untilPrimary({ afterEpoch: 1 });
  expect(await pair.query("select from t", primary ?? "")).toHaveLength(1);
});
