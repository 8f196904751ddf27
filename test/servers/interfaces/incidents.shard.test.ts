/** `rex incidents` beside what clients have seen. Spec: INCIDENT-1, INCIDENT-2, INCIDENT-3 */
import { expect, onTestFinished, test } from "vitest";
import { WritingClients } from "../../support/harness/clients.ts";
import { DATASERVICE } from "../../support/harness/cluster.ts";
import { type Database, POSTGRES } from "../../support/harness/database.ts";
import { MARIADB } from "../../support/harness/mariadb.ts";
import { MYSQL } from "../../support/harness/mysql.ts";
import { runScenario } from "../../support/harness/scenarios/scenario.ts";
import { queryAsAdmin } from "../../support/harness/workload/servers.ts";
import { rexAt } from "../../support/servers/coordinators.ts";
import { stageForTest } from "../../support/servers/fixtures.ts";
import { until } from "../../support/harness/until.ts";

async function start(database: Database) {
  const stage = await stageForTest(database);
  const cluster = await stage.cluster();
  await cluster.untilOnline();
  await cluster.untilSettled();
  const last = async () =>
    (await cluster.client.incidents(DATASERVICE)).incidents.find(({ kind }) => kind !== "interruption")!;
  const printed = async () => (await rexAt(cluster.coordinator, "incidents", String((await last()).id))).stdout;
  return { cluster, last, printed };
}

test.each([POSTGRES, MARIADB, MYSQL])(
  "$title: the incident report shows no loss after a killed server, and marks a switch as planned",
  async (database) => {
    const { cluster, last, printed } = await start(database);
    const { figures } = await runScenario("kill-primary", cluster);
    expect(figures.lost).toBe(0);
    expect(await printed()).toMatch(
      /failover from db1 to db[23] \(unplanned\)[^]*The server of db1 stopped[^]*Nothing was lost[^]*db1 recover/,
    );
    await rexAt(cluster.coordinator, "switch");
    expect(await printed()).toMatch(
      /switch from db[23] to db[23] \(planned\)[^]*asked for by admin[^]*Nothing was lost/,
    );
    expect((await last()).toWallMs).not.toBeNull();
  },
);

test("the incident report of a crash names the signal, but not the statement", async () => {
  const { cluster, printed } = await start(POSTGRES);
  const crash = "COPY (SELECT 'a secret') TO PROGRAM 'kill -SEGV $PPID'";
  await expect(queryAsAdmin(POSTGRES, cluster.member("db1"), crash)).rejects.toThrow(/./);
  await cluster.untilPrimary({ afterEpoch: 1 });
  await until("the signal", async () => (await printed()).includes("ended by SIGSEGV"));
  expect(await printed()).toContain("The server of db1 stopped (SIGSEGV).");
  expect(await printed()).not.toContain("secret");
});

test("when a write is lost with the primary's host, the incident report gives a period of loss that includes the write's time", async () => {
  const { cluster, last } = await start(POSTGRES);
  const ask = (sql: string) => queryAsAdmin(POSTGRES, cluster.member("db1"), sql);
  for (const { pid } of await ask("SELECT pid FROM pg_stat_replication")) process.kill(Number(pid), "SIGSTOP");
  await ask("CREATE TABLE lost (n int)");
  const wallMs = Date.now();
  await cluster.host("db1").crash();
  await cluster.untilPrimary({ afterEpoch: 1 });
  await cluster.host("db1").start();
  await until("the correction", async () => (await last()).loss.verdict === "certain");
  const { window } = (await last()).loss;
  expect(window?.fromWallMs).toBeLessThan(wallMs);
  expect(window?.toWallMs).toBeGreaterThan(wallMs);
  await rexAt(cluster.coordinator, "datasource", "db1", "recover");
  await rexAt(cluster.coordinator, "datasource", "db1", "acknowledge", "--yes");
  expect((await last()).loss.text).toMatch(/db1 was rebuilt by .*1 commit.* is kept in .* acknowledged by admin\.$/);
});

test("if replication hung some time before the primary crashed, the incident report does not count that time as a certain outage", async () => {
  const { cluster, last } = await start(POSTGRES);
  const clients = new WritingClients({ connectorPort: cluster.connectorPort, holdTimeoutMs: 30_000, everyMs: 100 });
  onTestFinished(() => clients.abandon());
  const untilWritten = (count: number) => until("writes", () => clients.kept.acks.length >= count);
  await clients.start();
  await untilWritten(50);
  // The agent's own session is one of them.
  const senders = "SELECT pid FROM pg_stat_activity WHERE backend_type = 'walsender'";
  for (const { pid } of await queryAsAdmin(POSTGRES, cluster.member("db1"), senders))
    process.kill(Number(pid), "SIGSTOP");
  await untilWritten(95);
  const wallMs = Date.now();
  await cluster.host("db1").crash();
  await cluster.untilPrimary({ afterEpoch: 1 });
  const { isAtMost, fromWallMs } = await last();
  expect(isAtMost || fromWallMs > wallMs - 2_000).toBe(true);
  expect((await rexAt(cluster.coordinator, "incidents", "last")).stdout).toMatch(/cut: [1-9]\d* through connectors/);
});

test("an incident report changes from 'writes in doubt' to 'no loss' when the lost host returns without unreplicated writes", async () => {
  const { cluster, last, printed } = await start(MARIADB);
  await cluster.host("db1").crash();
  await cluster.untilPrimary({ afterEpoch: 1 });
  expect(await printed()).toMatch(/db1 fell silent[^]*are in\s+doubt/);
  await cluster.host("db1").start();
  await rexAt(cluster.coordinator, "datasource", "db1", "recover");
  await until("the correction", async () => (await last()).loss.verdict === "none");
  expect(await printed()).toContain("its agent was started again");
});
