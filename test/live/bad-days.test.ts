/** Habits and bad days of ordinary servers, on real ones: whoever is healthy serves, and nothing that lies on a disk is forgotten. */
import { expect } from "vitest";
import type { CreateOptions, RealCluster } from "../../harness/cluster.ts";
import { withSession } from "../../harness/session.ts";
import { until } from "../../harness/until.ts";
import type { Stage } from "../../harness/stage.ts";
import { test } from "./fixtures.ts";

const SQL_MS = 20_000;
const SOON = { deadlineMs: 60_000, everyMs: 50 };

async function serving(
  stage: Stage,
  create: CreateOptions,
  work: (cluster: RealCluster) => Promise<void>,
): Promise<void> {
  const cluster = await stage.cluster({ create });
  try {
    await cluster.untilOnline();
    await ask(cluster.connectorPort, "create table kept(n int primary key)");
    await work(cluster);
  } finally {
    await cluster.end();
  }
}

async function ask(port: number, sql: string): Promise<Record<string, unknown>[]> {
  return withSession({ port, deadlineMs: SQL_MS }, async (client) => (await client.query(sql)).rows);
}

function portOf(cluster: RealCluster, member: string): number {
  return cluster.servers.find((server) => server.member === member)?.port ?? 0;
}

/** The row is on that member's own server. */
function untilKept(cluster: RealCluster, member: string, n: number): Promise<boolean> {
  return until(`row ${n} on ${member}`, SOON, async () => {
    const rows = await ask(portOf(cluster, member), `select from kept where n = ${n}`);
    return rows.length === 1 ? { found: true } : { missing: "it is not there" };
  });
}

test("a package upgrade that restarts the primary's server leaves nobody out", async ({ stage }) => {
  await serving(stage, {}, async (cluster) => {
    const db1 = cluster.host("db1");
    await db1.stopServer("fast");
    await cluster.untilPrimary({ afterEpoch: 1 });
    await db1.launchServer();
    const { datasources, primary } = await cluster.untilOnline();
    expect(primary).not.toBe("db1");
    expect(datasources.find(({ member }) => member === "db1")).toMatchObject({ role: "replica", state: "online" });
    await ask(cluster.connectorPort, "insert into kept values (1)");
    await untilKept(cluster, "db1", 1);
  });
});

test("a backend that is killed again and again never leaves the dataservice without a primary for long", async ({
  stage,
}) => {
  await serving(stage, { settings: { budget: 2 } }, async (cluster) => {
    for (let n = 1; n <= 5; n += 1) {
      const { epoch, primary } = await cluster.untilPrimary({ afterEpoch: 0 });
      await killBackend(cluster, primary ?? "");
      await cluster.untilPrimary({ afterEpoch: epoch });
      // Acknowledged by a primary that others have not reached yet, it may be lost with the next one.
      expect(await untilWritten(cluster, n)).toEqual([{ n }]);
    }
  });
});

test("a primary that crashes comes back as a replica where its operator allows it", async ({ stage }) => {
  await serving(stage, {}, async (cluster) => {
    expect((await cluster.rex(["set", "auto_rejoin", "true"])).status).toBe(0);
    await cluster.host("db1").kill();
    await cluster.untilPrimary({ afterEpoch: 1 });
    const { datasources } = await cluster.untilOnline();
    expect(datasources.find(({ member }) => member === "db1")).toMatchObject({ role: "replica", state: "online" });
  });
});

/** A session that begins while the connector still learns of the new primary may be cut: applications try again. */
function untilWritten(cluster: RealCluster, n: number): Promise<Record<string, unknown>[]> {
  const sql = `insert into kept values (${n}) on conflict (n) do update set n = excluded.n returning n`;
  return until(`row ${n} is written`, SOON, async () => {
    try {
      return { found: await ask(cluster.connectorPort, sql) };
    } catch (error) {
      return { missing: String(error) };
    }
  });
}

/** SIGKILL to one session of the member's server, as the kernel does when memory runs out. */
async function killBackend(cluster: RealCluster, member: string): Promise<void> {
  await withSession({ port: portOf(cluster, member), deadlineMs: SQL_MS }, async (client) => {
    const { rows } = await client.query<{ pid: number }>("select pg_backend_pid() as pid");
    process.kill(rows[0]?.pid ?? 0, "SIGKILL");
    await client.query("select").catch(() => {});
  });
}

test("after a power failure the first to boot does not succeed while another holds more", async ({ stage }) => {
  await serving(stage, {}, async (cluster) => {
    const hosts = ["db1", "db2", "db3"].map((name) => cluster.host(name));
    const [db1, db2, db3] = hosts as [(typeof hosts)[0], (typeof hosts)[0], (typeof hosts)[0]];
    // db2 is behind when the power goes: its host was down a moment earlier.
    await db2.crash();
    await ask(cluster.connectorPort, "insert into kept values (1)");
    await untilKept(cluster, "db3", 1);
    await Promise.all([db1.crash(), db3.crash()]);
    await db2.startAgent();
    await until("a vacancy that waits", SOON, async () => {
      const { events } = await cluster.client.events("alpha", 0);
      return events.some(({ kind }) => kind === "members-awaited") ? { found: true } : { missing: "nobody is awaited" };
    });
    expect((await cluster.status()).primary).toBeNull();
    const { stdout, stderr } = await cluster.rex(["ls"]);
    const screen = (stdout + stderr).replaceAll(/\s+/g, " ");
    expect(screen).toContain("db1 and db3 may hold writes that nobody else has");
    expect(screen).toContain("Start db1 and db3. To go on without, type `failover`.");
    await Promise.all([db1.startAgent(), db3.startAgent()]);
    await cluster.untilPrimary({ afterEpoch: 1 });
    expect(await ask(cluster.connectorPort, "select n from kept")).toEqual([{ n: 1 }]);
  });
});
