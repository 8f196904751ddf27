/** MariaDB's commits wait for a replica before anybody can read them, and keep the binary log locked meanwhile. */
import { chmodSync } from "node:fs";
import { join } from "node:path";
import { setTimeout as pause } from "node:timers/promises";
import { expect, onTestFinished, test } from "vitest";
import { type Row, ServerConnection } from "../../../agent/engine/binlog/connection/connection.ts";
import { getSocketPath } from "../../../agent/engine/binlog/options.ts";
import { commitOf } from "../../fixtures/released/read.ts";
import { DATASERVICE, type RealCluster, SHORTER_TIMING, type StartOptions } from "../../support/harness/cluster.ts";
import { AGENT, CLIENT, MARIADB } from "../../support/harness/mariadb.ts";
import { notYet, until } from "../../support/harness/until.ts";
import { Writer } from "../../support/harness/writer.ts";
import { stageForTest } from "../../support/servers/fixtures.ts";
import { checkOutAgent } from "../released-versions/code.ts";

const TIMEOUT = { timeout: 300_000 };
const SOON = { deadlineMs: 90_000, everyMs: 100 };
const IDS = Array.from({ length: 20 }, (_, index) => index + 1);
const STALL_MS = 5_000;

async function startPair(onLoss: "block" | "degrade", more: StartOptions = {}): Promise<RealCluster> {
  const settings = { ...SHORTER_TIMING, stallMs: STALL_MS, degradeMs: 2 * STALL_MS };
  const create = { durability: "sync", sync: { k: 1, onLoss }, settings } as const;
  const cluster = await (await stageForTest(MARIADB)).cluster({ count: 2, create, ...more });
  await cluster.untilOnline();
  await cluster.untilSettled();
  await ask(cluster, "db1", "CREATE TABLE app.kept (n INT PRIMARY KEY)");
  return cluster;
}

function ask(cluster: RealCluster, name: string, sql: string): Promise<Row[]> {
  const at = { socketPath: getSocketPath(cluster.member(name)) };
  const connection = new ServerConnection({ at, user: AGENT, password: () => "" });
  return connection.query(sql).finally(() => connection.discard());
}

function connect(port: number): ServerConnection {
  const connection = new ServerConnection({ at: { host: "127.0.0.1", port }, user: CLIENT, password: () => "" });
  onTestFinished(() => connection.discard());
  return connection;
}

/** Writes each row idempotently, in a session of its own, and returns those whose client was told success in time. */
async function put(cluster: RealCluster, ids: number[], ms: number): Promise<number[]> {
  const write = async (n: number) => {
    await connect(cluster.connectorPort).query(`INSERT INTO app.kept VALUES (${n}) ON DUPLICATE KEY UPDATE n = n`, ms);
    return [n];
  };
  return (await Promise.all(ids.map((n) => write(n).catch(() => [])))).flat();
}

async function rowsOn(cluster: RealCluster, name: string): Promise<unknown[]> {
  return (await ask(cluster, name, "SELECT n FROM app.kept ORDER BY n")).map(({ n }) => n);
}

function pauseServer(cluster: RealCluster, name: string): () => void {
  const [pid = 0] = cluster.host(name).servers;
  process.kill(pid, "SIGSTOP");
  return () => void process.kill(pid, "SIGCONT");
}

function untilProblem(cluster: RealCluster, wanted: string, isThere = true): Promise<unknown> {
  return until(`${wanted}: ${isThere}`, SOON, async () => {
    const { problems } = await cluster.status();
    return problems.some(({ code }) => code === wanted) === isThere || notYet(JSON.stringify(problems));
  });
}

async function alarms(cluster: RealCluster): Promise<unknown[]> {
  const { events } = await cluster.client.events(DATASERVICE, 0);
  return events.filter(({ kind }) => ["durability-broken", "condition-restored"].includes(kind));
}

// Spec: ACK-1
test("a retry of a waiting commit gets no success, and the primary is not taken for hung", TIMEOUT, async () => {
  const cluster = await startPair("block");
  const { epoch } = await cluster.status();
  await cluster.host("db2").crash();
  expect(await put(cluster, IDS, 1_000)).toEqual([]);
  expect(await put(cluster, IDS, 1_000)).toEqual([]);
  expect(await rowsOn(cluster, "db1")).toEqual([]);
  await cluster.host("db1").upgradeAgent();
  await pause(2 * STALL_MS);
  await untilProblem(cluster, "commits-wait");
  expect(await cluster.status()).toMatchObject({ epoch, primary: "db1" });
  expect((await cluster.rex(["validate"])).stdout).not.toMatch(/in time|cannot ask/);

  // The server crashes with two groups of commits in its log, and none in its tables.
  await cluster.host("db1").kill();
  await cluster.host("db2").start();
  const { primary } = await cluster.untilPrimary({ afterEpoch: epoch });
  await cluster.rex(["recover"]);
  await cluster.untilOnline();
  expect(await put(cluster, IDS, 30_000)).toEqual(IDS);
  await until("equal rows", SOON, async () => (await rowsOn(cluster, primary === "db1" ? "db2" : "db1")).length === 20);
});

// Spec: COMMIT-3
test(
  "20 commits that drivers cancel through a plain connector succeed only when the replica has them",
  TIMEOUT,
  async () => {
    const cluster = await startPair("block");
    const busy = connect(cluster.connectorPort);
    const warmUp = async (count: number) => {
      for (let sent = 0; sent < count; sent += 1) await busy.query("DO 1");
    };
    // The carrier thread takes over this session.
    await warmUp(10_000);
    const victims = IDS.map(() => connect(cluster.connectorPort));
    await Promise.all(victims.map((victim) => victim.connect()));
    const sleeper = connect(cluster.connectorPort);
    await sleeper.connect();
    const slept = sleeper.query("SELECT 1 FROM app.seq_1_to_2 WHERE SLEEP(600)", 120_000).catch(String);
    await cluster.host("db2").crash();
    const succeeded: number[] = [];
    const written = victims.map(async (victim, index) => {
      await victim.query(`INSERT INTO app.kept VALUES (${index + 1})`, 120_000);
      succeeded.push(index + 1);
    });
    await untilProblem(cluster, "commits-wait");
    for (const { id } of [...victims, sleeper]) {
      await connect(cluster.connectorPort).query(`KILL QUERY ${id}`);
      await warmUp(50);
      await busy.query(`/* pool */ kill hard query ${id}`);
    }
    expect(await slept).toContain("interrupted");
    await pause(1_000);
    expect([succeeded, await rowsOn(cluster, "db1")]).toEqual([[], []]);

    await cluster.host("db2").start();
    await Promise.all(written);
    await until("equal rows", SOON, async () => (await rowsOn(cluster, "db2")).length === 20);
    expect(await alarms(cluster)).toEqual([]);
  },
);

test("a prepared XA transaction survives the primary's host", TIMEOUT, async () => {
  const cluster = await startPair("degrade");
  const { epoch } = await cluster.status();
  const client = connect(cluster.connectorPort);
  for (const sql of ["XA START 'x'", "INSERT INTO app.kept VALUES (1)", "XA END 'x'", "XA PREPARE 'x'"])
    await client.query(sql);
  await cluster.host("db1").crash();
  await cluster.untilPrimary({ afterEpoch: epoch });
  await ask(cluster, "db2", "XA COMMIT 'x'");
  expect(await rowsOn(cluster, "db2")).toEqual([1]);
});

// Spec: SYNC-13
test("with `degrade`, waiting commits continue, and wait again when the replica is back", TIMEOUT, async () => {
  const cluster = await startPair("degrade");
  const resume = pauseServer(cluster, "db2");
  // Statements on accounts keep more locked than the log.
  const account = ask(cluster, "db1", "CREATE USER later");
  expect(await put(cluster, IDS, 30_000)).toEqual(IDS);
  await account;
  const writer = new Writer({ open: () => MARIADB.open(cluster.connectorPort), sessions: 8, nextNumber: counter(100) });
  onTestFinished(() => writer.abandon());
  writer.start();
  resume();
  const acknowledged = async () =>
    Number((await ask(cluster, "db1", "SHOW STATUS LIKE 'Rpl_semi_sync_master_yes_tx'"))[0]?.["Value"]);
  const before = await acknowledged();
  await until("commits that wait", { ...SOON, deadlineMs: 200_000 }, async () => (await acknowledged()) > before + 500);
  await writer.stop();
  expect(writer.errors).toEqual([]);
  expect(await alarms(cluster)).toEqual([]);
});

function counter(from: number): () => number {
  let last = from;
  return () => (last += 1);
}

// Spec: REBUILD-7
test("commits that are given up for a clone get no success, and count as unprotected", TIMEOUT, async () => {
  const cluster = await startPair("block");
  await cluster.host("db2").crash();
  const written = put(cluster, IDS, 120_000);
  await untilProblem(cluster, "commits-wait");
  const copier = new ServerConnection({
    at: { socketPath: getSocketPath(cluster.member("db1")) },
    user: AGENT,
    password: () => "",
  });
  onTestFinished(() => copier.discard());
  for (const stage of ["START", "BLOCK_COMMIT", "END"]) await copier.query(`BACKUP STAGE ${stage}`, 60_000);
  expect(await written).toEqual([]);
  await untilProblem(cluster, "unacknowledged-commits");

  const later = put(cluster, [21, 22, 23], 120_000);
  await cluster.host("db2").start();
  expect(await later).toEqual([21, 22, 23]);
  await untilProblem(cluster, "unacknowledged-commits", false);
});

// Spec: UNLOGGED-1
test(
  "a replica that lacks what was written while the binary log had stopped is a problem, and takes over only once it is cloned",
  TIMEOUT,
  async () => {
    const cluster = await startPair("degrade");
    const { dataDirectory } = cluster.member("db1");
    const [{ epoch }, agent] = [await cluster.status(), cluster.host("db1").agentPid ?? 0];
    // These commits come before the agent has noticed.
    process.kill(agent, "SIGSTOP");
    chmodSync(dataDirectory, 0o500);
    await ask(cluster, "db1", "FLUSH LOCAL BINARY LOGS").catch(() => {});
    chmodSync(dataDirectory, 0o700);
    await ask(cluster, "db1", "INSERT INTO app.kept VALUES (1), (2)");
    process.kill(agent, "SIGCONT");
    await untilProblem(cluster, "log-stopped");
    await cluster.rex(["set", "policy", "maintenance"]);
    await cluster.host("db1").stopServer("immediate");
    await cluster.host("db1").launchServer();
    const reopened = await cluster.untilPrimary({ afterEpoch: epoch });
    await cluster.rex(["set", "policy", "automatic"]);
    await untilProblem(cluster, "unlogged-transactions");
    expect(await put(cluster, [3], 30_000)).toEqual([3]);
    expect((await cluster.rex(["switch", "to", "db2"])).status).toBe(1);

    await cluster.host("db1").crash();
    await pause(SHORTER_TIMING.silentMs + 10_000);
    expect(await ask(cluster, "db2", "SELECT @@read_only AS is_on")).toEqual([
      { is_on: expect.toBeOneOf([1, "1", "ON"]) },
    ]);
    await cluster.host("db1").start();
    const { primary, problems } = await cluster.untilPrimary({ afterEpoch: reopened.epoch }).then(async () => {
      await untilProblem(cluster, "unlogged-transactions");
      return cluster.status();
    });
    expect(primary).toBe("db1");
    for (const command of problems.find(({ code }) => code === "unlogged-transactions")?.commands ?? [])
      expect(await cluster.rex(command.split(" "))).toMatchObject({ status: 0 });
    await untilProblem(cluster, "unlogged-transactions", false);
    await cluster.untilSettled();
    expect(await cluster.rex(["switch", "to", "db2"])).toMatchObject({ status: 0 });
    expect(await rowsOn(cluster, "db2")).toEqual([1, 2, 3]);
    expect(JSON.stringify((await cluster.untilOnline()).problems)).not.toContain("unlogged");
  },
);

// Spec: ACK-1
test(
  "a primary of 0.7.0 hides waiting commits once all agents are upgraded, and no longer after a rollback",
  TIMEOUT,
  async () => {
    const { tempdir } = await stageForTest(MARIADB);
    const released = checkOutAgent(commitOf("7"), join(tempdir, "released"));
    const cluster = await startPair("block", { agentRex: released });
    const point = async () => (await ask(cluster, "db1", "SELECT @@rpl_semi_sync_master_wait_point AS at"))[0]?.["at"];
    const untilPoint = (wanted: string) => until(wanted, SOON, async () => (await point()) === wanted);
    const writer = new Writer({ open: () => MARIADB.open(cluster.connectorPort), sessions: 8, pauseMs: 2 });
    onTestFinished(() => writer.abandon());
    writer.start();
    await cluster.host("db1").upgradeAgent();
    // The old agent of db2 would not repeat a lost acknowledgement.
    await pause(SHORTER_TIMING.silentMs);
    expect(await point()).toBe("AFTER_COMMIT");
    await cluster.host("db2").upgradeAgent();
    await untilPoint("AFTER_SYNC");
    await writer.more(500);
    await cluster.host("db2").upgradeAgent(released);
    await untilPoint("AFTER_COMMIT");
    await cluster.host("db1").upgradeAgent(released);
    await pause(3_000);
    await writer.stop();
    expect(writer.errors).toEqual([]);
    expect(Math.max(...writer.acks.map(({ sentAtMs, ackedAtMs }) => ackedAtMs - sentAtMs))).toBeLessThan(2_000);
    expect(await alarms(cluster)).toEqual([]);
    // The old agent can promote a replica whose privileges a newer one has revoked. Spec: OPEN-13
    expect(await cluster.rex(["switch", "to", "db2"])).toMatchObject({ status: 0 });
    expect(await put(cluster, [0], 30_000)).toEqual([0]);
  },
);
