/** A pair with the default durability, whose primary's host is lost with commits that its replica lacks. Spec: SYNC-15, SYNC-16 */
import { expect, onTestFinished } from "vitest";
import { type RealCluster, SHORTER_TIMING } from "../../support/harness/cluster.ts";
import type { Database } from "../../support/harness/database.ts";
import { freezeAll, thawAll } from "../../support/harness/freeze.ts";
import { notYet, until } from "../../support/harness/until.ts";
import { Writer } from "../../support/harness/writer.ts";
import { stageForTest } from "../../support/servers/fixtures.ts";

export interface Outage {
  cluster: RealCluster;
  writer: Writer;
}

export async function untilProblem(cluster: RealCluster, code: string): Promise<void> {
  await until(`the problem ${code}`, async () => {
    const { problems } = await cluster.status();
    return problems.some((problem) => problem.code === code) || notYet(JSON.stringify(problems));
  });
}

/** The replica's server crashes and starts slowly. Meanwhile the primary writes on, and then its host is lost. */
export async function loseLoneCommits(database: Database): Promise<Outage> {
  const stage = await stageForTest(database);
  const cluster = await stage.cluster({ count: 2, create: { durability: "default", settings: SHORTER_TIMING } });
  await cluster.untilOnline();
  const writer = new Writer({ open: () => database.open(cluster.connectorPort), pauseMs: 20, retryPauseMs: 100 });
  onTestFinished(() => writer.abandon());
  await writer.createTable();
  writer.start();
  await until("commits to be protected", async () => (await cluster.status()).durability.settled);

  const replica = cluster.host("db2");
  await replica.kill();
  await until("the replica's start", { everyMs: 2 }, () => replica.servers.length > 0);
  await freezeAll("the starting server", () => replica.servers);
  onTestFinished(() => thawAll(replica.servers));
  await untilProblem(cluster, "sync-degraded");
  await writer.more(50);
  await cluster.host("db1").crash();
  thawAll(replica.servers);
  await untilProblem(cluster, "commits-missing");
  expect((await cluster.status()).primary).toBeNull();
  return { cluster, writer };
}

export async function expectNothingLost({ cluster, writer }: Outage, primary: string): Promise<void> {
  await writer.more(10);
  await writer.stop();
  const status = await cluster.status();
  expect(status.primary).toBe(primary);
  expect(await writer.lost()).toEqual([]);
  expect(status.problems?.map(({ code }) => code)).not.toContain("writes-lost");
}

export async function expectOldPrimaryToResume(database: Database): Promise<void> {
  const outage = await loseLoneCommits(database);
  const { cluster } = outage;
  expect((await cluster.rex(["why"])).stdout).toMatch(/Waiting\s+for\s+db1\s+to\s+return[^]*failover\s+--accept-loss/);
  const refused = await cluster.rex(["--yes", "failover"]);
  expect(refused.status).not.toBe(0);
  expect(refused.stderr).toMatch(/--accept-loss[^]*--force[^]*welcome/);
  await cluster.host("db1").start();
  await expectNothingLost(outage, "db1");
}
