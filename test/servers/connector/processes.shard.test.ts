/** The connector is a process of its own. Spec: PROC-2, PROC-3, PROC-4 */
import { copyFileSync, readFileSync, renameSync, writeFileSync } from "node:fs";
import { once } from "node:events";
import { type AddressInfo, createServer } from "node:net";
import { basename, join } from "node:path";
import { setTimeout as pause } from "node:timers/promises";
import { afterAll, beforeAll, describe, expect, onTestFinished, test, vi } from "vitest";
import { DATASERVICE, type RealCluster } from "../../support/harness/cluster.ts";
import { POSTGRES } from "../../support/harness/database.ts";
import { MARIADB } from "../../support/harness/mariadb.ts";
import { untilSwitched } from "../../support/harness/scenarios/switch.ts";
import { Stage } from "../../support/harness/stage.ts";
import { IdleSessions, workloadWriter } from "../../support/harness/workload/clients.ts";
import { queryAsAdmin, startWorkloadCluster } from "../../support/harness/workload/servers.ts";
import { clientAt } from "../workloads/cluster.ts";
import { notYet, until } from "../../support/harness/until.ts";
import { DEFAULT_SETTINGS } from "#shared/domain/settings.ts";

const PATIENCE = { deadlineMs: 90_000, everyMs: 100 };
/** Longer than an agent counts as heard. */
const SLOW_START_MS = 4_000;

describe.each([POSTGRES, MARIADB])("$title", (database) => {
  let stage: Stage;
  let cluster: RealCluster;
  let changes = 0;
  const router = () => cluster.host("app1");
  const pids = () => router().childPids("connector");
  const problems = async () => (await cluster.status()).problems?.map(({ code }) => code) ?? [];
  const switchOver = async () =>
    untilSwitched(cluster, (await cluster.client.command(DATASERVICE, { command: "switch" })).op);
  const askPrimary = async (sql: string) =>
    queryAsAdmin(database, cluster.member((await cluster.status()).primary), sql);

  beforeAll(async () => {
    stage = await Stage.open(() => {}, database);
    cluster = await startWorkloadCluster(stage, { hasData: false, create: { durability: "sync" } });
  });

  afterAll(() => stage.end());

  /** Another configuration takes a new process, as another program does. */
  async function upgrade(drainTimeoutMs = 600_000): Promise<void> {
    const [{ configPath }, before] = [router(), pids()];
    const text = readFileSync(configPath, "utf8").replace(/^drain_timeout_ms.*\n/m, "");
    writeFileSync(configPath, text.replace("[connector]\n", `$&drain_timeout_ms = ${drainTimeoutMs + changes++}\n`));
    await router().upgradeAgent();
    await untilServedByAnother(before);
  }

  async function untilServedByAnother(before: number[]): Promise<void> {
    await until("a new connector", PATIENCE, async () => {
      const { routers } = await cluster.status();
      const isServed = routers.some(({ pid, state }) => state === "online" && !before.includes(pid));
      return isServed || notYet(JSON.stringify(routers));
    });
  }

  test("no client notices a restart, a crash or an upgrade of the agent, or a switch after them", async () => {
    const crowd = new IdleSessions(cluster, { size: 10, hasTenants: false });
    await crowd.replenish();
    const writers = [true, true, false].map((reconnects) => workloadWriter(cluster, { reconnects }));
    onTestFinished(async () => void (await Promise.all(writers.map((each) => each.stop({ isUrgent: true })))));
    const first = pids();
    expect(readFileSync(`/proc/${first[0]}/status`, "utf8")).not.toMatch(/^[UG]id:.*\b0\b/m);
    for (const isKilled of [false, true]) {
      if (isKilled) router().killAgent();
      else await router().upgradeAgent();
      const switching = switchOver();
      // Spec: KEEP-7
      if (isKilled) await pause(SLOW_START_MS).then(() => router().upgradeAgent());
      expect((await switching).transcript.join("\n")).toMatch(/MOVED 1[0123] SESSIONS/);
      expect(pids()).toEqual(first);
    }
    await upgrade();
    const later = new IdleSessions(cluster, { size: 10, hasTenants: false });
    await later.replenish();
    await upgrade();
    expect(pids()).toHaveLength(3);
    expect((await switchOver()).transcript.join("\n")).toMatch(/MOVED 2[123] SESSIONS/);
    expect([await crowd.replenish(), await later.replenish()]).toEqual([0, 0]);
    await Promise.all(writers.map((each) => each.longestWaitMs().then(() => each.stop({ isUrgent: true }))));
    expect(writers.flatMap(({ errors }) => errors)).toEqual([]);
    for (const each of [crowd, later]) each.close();
    await until("the exit of the old ones", () => pids().length === 1);
    expect((await problems()).filter((code) => code.startsWith("process-"))).toEqual([]);
  });

  // Spec: SIGNAL-1, COMMIT-1
  test("a cancel sent through a new connector process reaches a waiting commit in the old process, and the commit reports no success", async () => {
    const isPostgres = database === POSTGRES;
    const victim = await clientAt(database, cluster.connectorPort);
    const { rows } = await victim.query(`SELECT ${isPostgres ? "pg_backend_pid()" : "CONNECTION_ID()"} AS id`);
    const id = Number((rows[0] as { id: unknown }).id);
    await upgrade();
    await switchOver();
    await cluster.untilOnline();
    const killer = await clientAt(database, cluster.connectorPort);
    const { primary } = await cluster.status();
    const replicas = cluster.servers
      .filter(({ member }) => member !== primary)
      .map(({ member }) => cluster.host(member));
    onTestFinished(() => replicas.forEach((each) => each.thaw()));
    for (const each of replicas) await each.freeze();
    const written = victim.query(database.sql.direct, [-1]).then(() => "acknowledged", String);
    const waiting = isPostgres
      ? "pg_stat_activity WHERE wait_event = 'SyncRep' AND query LIKE '%direct%'"
      : "information_schema.processlist WHERE user = 'app' AND state LIKE '%semi-sync%'";
    await until("its wait", async () => (await askPrimary(`SELECT 1 FROM ${waiting}`)).length > 0);
    await killer.query(isPostgres ? `SELECT pg_cancel_backend(${id})` : `KILL QUERY ${id}`);
    // MariaDB's commit goes on waiting.
    const ending = isPostgres ? written : Promise.race([written, pause(1_000, "no response")]);
    expect(await ending).toContain(isPostgres ? "a cancel may have ended the commit's wait" : "no response");
  });

  test("after a library update, the next agent replaces the connector process and cuts no session", async () => {
    const [installed = ""] = /\/\S*\/libm\.so\.6/.exec(readFileSync("/proc/self/maps", "utf8")) ?? [];
    const library = join(stage.tempdir, basename(installed));
    // As dpkg and rpm do it: the new file takes the name of the old one.
    const update = () => {
      copyFileSync(installed, `${library}.new`);
      renameSync(`${library}.new`, library);
    };
    update();
    vi.stubEnv("LD_LIBRARY_PATH", stage.tempdir);
    onTestFinished(() => void vi.unstubAllEnvs());
    await upgrade();
    const { routers } = await cluster.status();
    const client = await clientAt(database, cluster.connectorPort);
    const before = pids();
    expect(readFileSync(`/proc/${routers[0]?.pid}/maps`, "utf8")).toContain(library);
    update();
    await router().upgradeAgent();
    await untilServedByAnother(before);
    expect((await client.query("SELECT 1")).rows).toHaveLength(1);
    await client.end();
    await until("the exit of the old one", () => !pids().includes(routers[0]?.pid ?? 0));
  });

  test("after an upgrade, the old connector process cuts its remaining sessions and exits at its time limit", async () => {
    const client = await clientAt(database, cluster.connectorPort);
    await upgrade(1_000);
    await until("its exit", () => pids().length === 1);
    await expect(client.query("SELECT 1")).rejects.toThrow(/./);
  });

  test("a port in use is reported as a problem until it is free", async () => {
    // Without a session to serve, the agent would refuse to start.
    const client = await clientAt(database, cluster.connectorPort);
    const squatter = createServer().listen(0, "127.0.0.1");
    await once(squatter, "listening");
    const [{ configPath }, { port }] = [router(), squatter.address() as AddressInfo];
    const text = readFileSync(configPath, "utf8").replace(/^read_only_port.*\n/m, "");
    writeFileSync(configPath, text.replace("[connector]\n", `$&read_only_port = ${port}\n`));
    await router().upgradeAgent();
    const isShown = async () => (await problems()).includes("process-not-listening");
    await until("the problem", isShown);
    expect((await client.query("SELECT 1")).rows).toHaveLength(1);
    await client.end();
    squatter.close();
    await until("its end", async () => pids().length === 1 && !(await isShown()));
  });

  test("a killed or hanging connector process is reported, and is replaced without a failover", async () => {
    const { epoch } = await cluster.untilOnline();
    for (const [signal, code] of [
      ["SIGKILL", "process-restarted"],
      ["SIGSTOP", "process-silent"],
    ] as const) {
      const before = pids();
      process.kill(before[0]!, signal);
      await until(code, async () => (await problems()).includes(code));
      await untilServedByAnother(before);
      await (await clientAt(database, cluster.connectorPort)).query("SELECT 1");
    }
    expect((await cluster.status()).epoch).toBe(epoch);
  });

  // Spec: DOOR-2
  test("without an agent, the connector forwards until its proof expires, and then exits", async () => {
    const client = await clientAt(database, cluster.connectorPort);
    router().killAgent();
    await client.query("SELECT 1");
    await pause(DEFAULT_SETTINGS.ttlMs + 1_000);
    await expect(client.query(database.sql.direct, [-2])).rejects.toThrow(/./);
    await until("its exit", () => pids().length === 0);
    expect(
      JSON.stringify(await askPrimary(`SELECT * FROM ${database === POSTGRES ? "" : "app."}direct`)),
    ).not.toContain("-2");
  });
});
