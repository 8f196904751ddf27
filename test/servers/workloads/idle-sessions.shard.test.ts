/** Catalogs are read, and idle sessions saved, before a switch holds anybody. Spec: KEEP-7 */
import { setTimeout as pause } from "node:timers/promises";
import { expect, onTestFinished, test } from "vitest";
import { DATASERVICE } from "../../support/harness/cluster.ts";
import { POSTGRES } from "../../support/harness/database.ts";
import { MARIADB } from "../../support/harness/mariadb.ts";
import { MYSQL } from "../../support/harness/mysql.ts";
import { untilSwitched } from "../../support/harness/scenarios/switch.ts";
import { IdleSessions, workloadWriter } from "../../support/harness/workload/clients.ts";
import { TENANTS } from "../../support/harness/workload/schema.ts";
import { queryAsAdmin, startWorkloadCluster } from "../../support/harness/workload/servers.ts";
import { stageForTest } from "../../support/servers/fixtures.ts";
import { until } from "../../support/harness/until.ts";
import { clientAt, eventsOf } from "./cluster.ts";

const SESSIONS = 300;
const IDLE_MS = 1_100;

test.each([POSTGRES, MARIADB, MYSQL])(
  "$title: many idle sessions survive a cancelled switch, and a completed one",
  { timeout: 300_000 },
  async (database) => {
    const stage = await stageForTest(database);
    const cluster = await startWorkloadCluster(stage, { hasData: false, count: 2 });
    const ask = (sql: string) => queryAsAdmin(database, cluster.member("db1"), sql);
    for (let tenant = 0; tenant < TENANTS; tenant += 1) await ask(`CREATE SCHEMA tenant${tenant}`);
    if (database !== POSTGRES) await ask("GRANT ALL ON `tenant%`.* TO app@'%'");
    const crowd = new IdleSessions(cluster, { size: SESSIONS, hasTenants: true });
    const writers = [true, false].map((reconnects) => workloadWriter(cluster, { reconnects }));
    onTestFinished(async () => void (await Promise.all(writers.map((each) => each.stop({ isUrgent: true })))));
    const begin = async () => {
      expect(await crowd.replenish()).toBe(0);
      await pause(IDLE_MS);
      return (await cluster.client.command(DATASERVICE, { command: "switch" })).op;
    };
    const onServer = async () =>
      (await ask(`SELECT 1 FROM ${database === POSTGRES ? "pg_stat_activity" : "information_schema.processlist"}`))
        .length;

    const cancelled = await begin();
    await until("saved sessions", async () => (await onServer()) < SESSIONS);
    await cluster.client.command(DATASERVICE, { command: "cancel" });
    await expect(untilSwitched(cluster, cancelled)).rejects.toThrow("cancelled");
    expect((await eventsOf(cluster)).find(({ kind }) => kind === "switch-rolled-back")?.data).toMatchObject({
      step: "preparing",
    });
    await until("their return", async () => (await onServer()) > SESSIONS);

    if (database !== POSTGRES) await ask("SET GLOBAL log_output = 'TABLE', GLOBAL general_log = 1");
    const op = await begin();
    await until("saved sessions", async () => (await onServer()) < SESSIONS);
    // Each is used, saved or not.
    expect(await crowd.replenish()).toBe(0);
    expect((await untilSwitched(cluster, op)).transcript.join("\n")).toMatch(/MOVED 30[12] SESSIONS/);
    expect(await crowd.replenish()).toBe(0);
    expect(writers.flatMap(({ errors }) => errors)).toEqual([]);
    if (database === POSTGRES) return;
    expect(await ask("SELECT 1 FROM mysql.general_log WHERE argument LIKE 'SELECT event_object_table%'")).toHaveLength(
      1,
    );
  },
);

test.each([1, 2])("writers continue while a switch waits for %i long queries", { timeout: 300_000 }, async (count) => {
  const stage = await stageForTest(MARIADB);
  const create = { settings: { drainMs: 15_000 } };
  const cluster = await startWorkloadCluster(stage, { hasData: false, count: 2, create });
  const reader = await clientAt(MARIADB, cluster.readOnlyPort);
  const reports = [reader.query("SELECT SLEEP(200)").catch(() => "cut")];
  await until("its session", async () => (await cluster.status()).routers.some(({ active }) => active > 0));
  const { op } = await cluster.client.command(DATASERVICE, { command: "switch" });
  if (count === 2) {
    // Another one begins in the middle of that time, and has had its own when the primary's long statement ends.
    await pause(create.settings.drainMs / 2);
    reports.push((await clientAt(MARIADB, cluster.readOnlyPort)).query("SELECT SLEEP(200)").catch(() => "cut"));
    await (await clientAt(MARIADB, cluster.connectorPort)).query("SELECT SLEEP(17)");
  }
  await untilSwitched(cluster, op);
  for (const report of reports) expect(await report).toBe("cut");
  const events = await eventsOf(cluster);
  const at = (wanted: string) => events.findLast(({ kind }) => kind === wanted)!.wallMs;
  expect(at("savepoint-created") - at("operation-locked")).toBeGreaterThanOrEqual(create.settings.drainMs);
  expect(at("sessions-purging") - at("savepoint-created")).toBeLessThan(create.settings.drainMs);
});
