/** Habits and bad days of ordinary servers, on real ones: whoever is healthy serves, and nothing that is on a disk is forgotten. */
import { execFile } from "node:child_process";
import { chmodSync, copyFileSync, mkdirSync, readFileSync } from "node:fs";
import { join } from "node:path";
import { promisify } from "node:util";
import { afterAll, describe, expect } from "vitest";
import { STATE_DIRECTORY, type HostPlan } from "../../support/harness/agent-config.ts";
import { DATASERVICE, type CreateOptions, type RealCluster } from "../../support/harness/cluster.ts";
import { RealHost } from "../../support/harness/host.ts";
import { createExtraMember, emptyDirectory, type Pristine } from "../../support/harness/pristine.ts";
import { withSession } from "../../support/harness/session.ts";
import { notYet, until } from "../../support/harness/until.ts";
import type { Stage } from "../../support/harness/stage.ts";
import { test } from "../../support/servers/fixtures.ts";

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
    return rows.length === 1;
  });
}

test("after a package upgrade restarts the primary's server, all members return to ONLINE", async ({ stage }) => {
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

test("a crashed primary rejoins as a replica if the operator has allowed that", async ({ stage }) => {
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
      return await ask(cluster.connectorPort, sql);
    } catch (error) {
      return notYet(String(error));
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

test("after a power failure, the first member to boot is not promoted while another has more data", async ({
  stage,
}) => {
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
      return events.some(({ kind }) => kind === "members-awaited");
    });
    expect((await cluster.status()).primary).toBeNull();
    const { stdout, stderr } = await cluster.rex(["ls"]);
    const screen = (stdout + stderr).replaceAll(/\s+/g, " ");
    expect(screen).toContain("db1 and db3 may hold writes that no other member has");
    expect(screen).toContain("Start db1 and db3 if the host is down");
    expect(screen).toContain("To stop waiting, and lose those writes, run `failover`.");
    await Promise.all([db1.startAgent(), db3.startAgent()]);
    await cluster.untilPrimary({ afterEpoch: 1 });
    expect(await ask(cluster.connectorPort, "select n from kept")).toEqual([{ n: 1 }]);
  });
});

function serverOf({ name, plan }: RealHost): NonNullable<HostPlan["server"]> {
  if (!plan.server) throw new Error(`${name} carries no server`);
  return plan.server;
}

/** The exit status of a command, and what it prints, in one line. */
async function typed(cluster: RealCluster, command: string): Promise<{ status: number | null; screen: string }> {
  const { status, stdout, stderr } = await cluster.rex([...command.split(" "), "--yes"]);
  return { status, screen: (stdout + stderr).replaceAll(/\s+/g, " ") };
}

function untilProblem(cluster: RealCluster, wanted: string): Promise<boolean> {
  return until(wanted, SOON, async () => {
    const { problems } = await cluster.status();
    return problems.some(({ code }) => code === wanted) || notYet(JSON.stringify(problems));
  });
}

/** The members whose rebuild was begun after that event, whether it succeeded or not. */
async function rebuiltMembers(cluster: RealCluster, after: number): Promise<unknown[]> {
  const { events } = await cluster.client.events(DATASERVICE, after);
  return events.filter(({ kind }) => kind === "recovery-rebuilding").map(({ data }) => data["member"]);
}

/** A host as a copy of its machine boots elsewhere: with the same token, state and data, and without a lease. */
async function copyMachine(cluster: RealCluster, original: RealHost, pristine: Pristine): Promise<RealHost> {
  const server = serverOf(original);
  const member = await createExtraMember(cluster.directory, `${original.name}-copy`, pristine);
  const directory = join(cluster.directory, `${member.name}-agent`);
  const copy = new RealHost({ ...original.plan, directory, server: { ...server, member, leaseFirewall: "off" } });
  // The state comes first: data with less log than the state remembers would count as put back.
  const state = join(STATE_DIRECTORY, "state.json");
  mkdirSync(join(directory, STATE_DIRECTORY), { mode: 0o700 });
  copyFileSync(join(original.plan.directory, state), join(directory, state));
  emptyDirectory(member.dataDirectory);
  const from = ["-h", server.member.host, "-p", String(server.member.port), "-U", "postgres"];
  await promisify(execFile)(
    join(server.binDirectory, "pg_basebackup"),
    [...from, "-D", member.dataDirectory, "--checkpoint=fast", "--no-sync"],
    { cwd: member.dataDirectory, env: {}, timeout: SOON.deadlineMs, ...server.account },
  );
  return copy;
}

describe("`recover`", () => {
  let cluster: RealCluster;

  test.beforeAll(async ({ stage }) => {
    cluster = await stage.cluster();
    await cluster.untilOnline();
    await ask(cluster.connectorPort, "create table kept(n int primary key)");
  });

  afterAll(() => cluster?.end());

  // Spec: ID-10, ID-13, RECOVER-3
  test("needs --force to rebuild a former primary whose machine was cloned, and `ls` tells the operator so", async ({
    stage,
  }) => {
    const db1 = cluster.host("db1");
    await untilWritten(cluster, 1);
    const copy = await copyMachine(cluster, db1, await stage.pristine());
    try {
      await copy.startAgent();
      await untilProblem(cluster, "second-agent");
      expect((await typed(cluster, "ls")).screen).toContain("a copy of the machine is running: shut it down");
      expect(await cluster.status()).toMatchObject({ primary: "db1", epoch: 1 });

      // After this both have been started equally often, and nothing tells which is the member.
      await db1.endAgent();
      await db1.startAgent();
      await untilProblem(cluster, "forked-identity");
      expect((await typed(cluster, "ls")).screen).toContain("Then run `datasource db1 recover --force`.");
      expect((await cluster.untilPrimary({ afterEpoch: 1 })).primary).not.toBe("db1");
      const unforced = await typed(cluster, "datasource db1 recover");
      expect(unforced).toMatchObject({ status: 1, screen: expect.stringContaining("two agents have reported") });
    } finally {
      await copy.crash();
    }
    await untilWritten(cluster, 2);
    expect(await typed(cluster, "datasource db1 recover --force")).toMatchObject({ status: 0 });
    // Either of the two may have written, and no position shows that.
    expect(await rebuiltMembers(cluster, 0)).toEqual(["db1"]);
    await cluster.untilOnline();
    await untilWritten(cluster, 3);
    for (const n of [1, 2, 3]) await untilKept(cluster, "db1", n);
  });

  // Spec: CHOOSE-2
  test("does not rebuild a replica that died in its promotion and wrote nothing", async () => {
    const { primary, epoch, datasources } = await cluster.untilOnline();
    const { last } = await cluster.client.events(DATASERVICE, 0);
    const [tried = "", other = ""] = datasources.map(({ member }) => member).filter((name) => name !== primary);
    const { dataDirectory, logFile } = serverOf(cluster.host(tried)).member;
    await untilWritten(cluster, 4);
    for (const name of [tried, other]) await untilKept(cluster, name, 4);
    expect(await typed(cluster, "set policy manual")).toMatchObject({ status: 0 });
    await cluster.host(primary ?? "").kill();
    await untilProblem(cluster, "not-automatic");

    // As on a full disk, the server cannot make the first segment of its new timeline.
    const log = join(dataDirectory, "pg_wal");
    chmodSync(log, 0o500);
    try {
      expect((await typed(cluster, `failover to ${tried}`)).screen).toMatch(/promotion-failed.* may have taken over/);
      expect(await cluster.untilPrimary({ afterEpoch: epoch + 1 })).toMatchObject({ primary: other });
    } finally {
      chmodSync(log, 0o700);
    }
    expect(readFileSync(logFile, "utf8")).toMatch(/selected new timeline ID[^]*could not create file/);
    await untilWritten(cluster, 5);

    expect(await typed(cluster, `datasource ${tried} recover`)).toMatchObject({ status: 0 });
    await cluster.untilOnline(() => [primary ?? ""]);
    await untilKept(cluster, tried, 5);
    expect(await rebuiltMembers(cluster, last)).toEqual([]);
  });
});
