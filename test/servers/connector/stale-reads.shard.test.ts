/** With the default timing, a read through the writers' port is never answered by a primary that has been replaced. */
import { spawnSync } from "node:child_process";
import { readFileSync } from "node:fs";
import { join } from "node:path";
import { setTimeout as pause } from "node:timers/promises";
import { expect, onTestFinished, test } from "vitest";
import { renderStatusNotes } from "../../../cli/render/problems.ts";
import {
  DATASERVICE,
  FIRST_PRIMARY,
  type RealCluster,
  ROUTER,
  type StartOptions,
} from "../../support/harness/cluster.ts";
import { type Database, POSTGRES, type SqlClient, withClient } from "../../support/harness/database.ts";
import { freezeAll, thawAll } from "../../support/harness/freeze.ts";
import type { RealHost } from "../../support/harness/host.ts";
import { Line } from "../../support/harness/line.ts";
import { MARIADB } from "../../support/harness/mariadb.ts";
import { until } from "../../support/harness/until.ts";
import { stageForTest } from "../../support/servers/fixtures.ts";

const TABLE = `inet test_stale_reads_${process.pid}`;
const DEADLINE_MS = 60_000;
/** A read that is not answered within this time counts as held by the connector. */
const HELD_MS = 1_000;

const nft = (input: string) => spawnSync("nft", ["-f", "-"], { input, encoding: "utf8" });
const hasNft = nft("list tables").status === 0;

function withPort<T>({ database }: RealCluster, port: number, work: (client: SqlClient) => Promise<T>): Promise<T> {
  return withClient(database, { port, deadlineMs: DEADLINE_MS }, work);
}

async function startCluster(database: Database, options: StartOptions = {}): Promise<RealCluster> {
  const stage = await stageForTest(database);
  const cluster = await stage.cluster({ create: { durability: "sync", sync: { k: 1, onLoss: "block" } }, ...options });
  await cluster.untilOnline();
  await withPort(cluster, cluster.connectorPort, (client) => client.query(database.sql.createWrites));
  await cluster.untilSettled();
  return cluster;
}

async function connect({ database, connectorPort }: RealCluster): Promise<SqlClient> {
  const session = database.open(connectorPort);
  onTestFinished(() => session.cut("the test is over"));
  await session.client.connect();
  return session.client;
}

/** Returns the port of the server that has answered, and the number of rows that it has. */
async function read({ database }: RealCluster, client: SqlClient): Promise<{ port: number; rows: number }> {
  const [port, rows] = Object.values((await client.query(database.sql.read)).rows[0] ?? {});
  return { port: Number(port), rows: Number(rows) };
}

/** Commits the first row, bypassing the connector. Returns what every read must return from now on. */
async function commitOnSuccessor(cluster: RealCluster, afterEpoch: number): Promise<{ port: number; rows: number }> {
  const { primary } = await cluster.untilPrimary({ afterEpoch });
  expect(primary).not.toBe(FIRST_PRIMARY);
  const { port } = cluster.member(primary);
  await withPort(cluster, port, (client) => client.query("insert into writes(n) values (1)"));
  return { port, rows: 1 };
}

async function pollThroughLine(cluster: RealCluster, host: string): Promise<Line> {
  const line = new Line(Number(new URL(cluster.coordinator.url).port));
  const url = await line.open();
  onTestFinished(() => line.close());
  await cluster.host(host).reachCoordinatorAt(url);
  await line.answered();
  return line;
}

/** The agent chooses the port for its peers itself, and logs it when it starts. */
function findPeerPort({ plan }: RealHost): number {
  const log = readFileSync(join(plan.directory, "agent.log"), "utf8");
  return Number(/"peer":\{[^}]*"port":(\d+)/.exec(log)?.[1]);
}

// Spec: G9, READ-4
test.skipIf(!hasNft).each([
  ["drops the replicas' packets", "drop", "default"],
  ["refuses the replicas", "reject with tcp reset", "default"],
  ["is suspected before its lease ends", "drop", "medium"],
])(
  "a session on an isolated primary that %s gets no stale read once the new primary has committed",
  async (_, verdict, timing) => {
    const cluster = await startCluster(POSTGRES);
    await cluster.rex(["set", "timing", timing]);
    const lines = await Promise.all([FIRST_PRIMARY, ROUTER].map((name) => pollThroughLine(cluster, name)));
    const { epoch } = await cluster.untilOnline();
    const client = await connect(cluster);
    const own = String((await client.query("select inet_client_port() as port")).rows[0]?.["port"]);

    // All hosts have one address, so they are told apart by ports. Agents would reach the coordinator through their peers.
    const { port } = cluster.member(FIRST_PRIMARY);
    const peerPorts = ["db2", "db3"].map((name) => findPeerPort(cluster.host(name)));
    onTestFinished(() => void nft(`delete table ${TABLE}`));
    const cut = nft(`table ${TABLE} {
    chain input {
      type filter hook input priority 0
      iif lo tcp dport { ${peerPorts.join()} } drop
      iif lo tcp dport ${port} tcp sport != ${own} ${verdict}
    }
  }`);
    expect(cut).toMatchObject({ status: 0, stderr: "" });
    for (const line of lines) line.cut();
    // The replicas' agents have idle connections to the primary, and try its port only when these have ended.
    await client.query(`select pg_terminate_backend(pid) from pg_stat_activity where client_port not in (-1, ${own})`);

    const reads: { sentMs: number; rows: number }[] = [];
    const keepReading = async (): Promise<void> => {
      for (; ; await pause(10)) reads.push({ sentMs: performance.now(), ...(await read(cluster, client)) });
    };
    const ended = keepReading().catch(() => {});
    await commitOnSuccessor(cluster, epoch);
    const acknowledgedMs = performance.now();
    await Promise.race([ended, pause(HELD_MS)]);
    expect(reads.length).toBeGreaterThan(0);
    expect(reads.filter(({ sentMs, rows }) => sentMs > acknowledgedMs && rows === 0).length).toBe(0);
  },
);

// Spec: G9, DOOR-2
test("a connector that was paused during a failover passes no read to the old primary", async () => {
  // Nothing but the connector keeps its clients from the old primary.
  const cluster = await startCluster(POSTGRES, { leaseFirewall: "off" });
  const [old, router] = [cluster.host(FIRST_PRIMARY), cluster.host(ROUTER)];
  const [client, { epoch }] = [await connect(cluster), await cluster.status()];
  await router.freeze();
  await old.freeze();
  const expected = await commitOnSuccessor(cluster, epoch);
  // The old server continues without its agent and its guardian, and would answer.
  thawAll(old.servers);
  const [onOldSession, onNewSession] = [
    read(cluster, client).catch(() => "cut"),
    connect(cluster).then((fresh) => read(cluster, fresh)),
  ];
  router.thaw();
  expect([await onOldSession, await onNewSession]).toEqual(["cut", expected]);
  old.thaw();
});

// Spec: G9, READ-5
test.each([POSTGRES, MARIADB])(
  "$title: a connector that was paused during a failover sends no new session to the old primary after its recovery",
  async (database) => {
    const cluster = await startCluster(database);
    const { epoch } = await cluster.status();
    // No client uses the connector meanwhile, so it does not find the server down either.
    const agent = await freezeAll("pausing the agent", () => [cluster.host(ROUTER).agentPid ?? []].flat());
    await cluster.host(FIRST_PRIMARY).kill();
    const expected = await commitOnSuccessor(cluster, epoch);
    const recovered = cluster.rex(["datasource", FIRST_PRIMARY, "recover"]);
    await until("the old primary answers", { everyMs: 50 }, () =>
      withPort(cluster, cluster.member(FIRST_PRIMARY).port, (client) => read(cluster, client)).catch(() => null),
    );
    const answer = connect(cluster).then((client) => read(cluster, client));
    await Promise.race([answer, pause(HELD_MS)]);
    thawAll(agent);
    expect(await answer).toEqual(expected);
    expect(await recovered).toMatchObject({ status: 0 });
  },
);

// Spec: READ-5
test("while a switch waits for an unresponsive connector, `ls` names that connector and warns not to start the old primary by hand", async () => {
  const cluster = await startCluster(POSTGRES);
  const agent = await freezeAll("pausing the agent", () => [cluster.host(ROUTER).agentPid ?? []].flat());
  // The wait ends with the connector's route, which can be sooner than a console starts on a busy machine.
  const { op } = await cluster.client.command(DATASERVICE, { command: "switch" });
  const notes = await until("the wait", async () => {
    const status = await cluster.status();
    const isWaiting = status.primary !== null && status.operation?.waitsFor?.includes("silent connectors");
    return isWaiting && renderStatusNotes(status, 80).replaceAll(/\s+/g, " ");
  });
  thawAll(agent);
  expect(notes).toContain(`the routes to ${FIRST_PRIMARY} to expire on silent connectors (${ROUTER})`);
  expect(notes).toContain("Do not start it by hand.");
  expect(notes).not.toContain("Start it");
  const ended = await until("the end of the switch", async () => {
    const operation = await cluster.client.operation(DATASERVICE, op);
    return operation.state !== "running" && operation;
  });
  expect(ended).toMatchObject({ state: "succeeded" });
});
