/** A primary lacks rows that its predecessor has, although their logs agree. Spec: REBUILD-9, REBUILD-5 */
import { expect, test } from "vitest";
import type { RealCluster } from "../../support/harness/cluster.ts";
import { CLIENT, MARIADB } from "../../support/harness/mariadb.ts";
import { MYSQL } from "../../support/harness/mysql.ts";
import { notYet, until } from "../../support/harness/until.ts";
import { stageForTest } from "../../support/servers/fixtures.ts";
import { queryViaConnector } from "../../support/servers/own-commit.ts";
import { openClient } from "../../tools/settings-sweep/client.ts";

const LIMITS = { deadlineMs: 180_000, everyMs: 250 };
const KEYS = Array.from({ length: 50 }, (_, index) => index + 1);

async function runOn(cluster: RealCluster, name: string, ...statements: string[]) {
  const { ask, close } = openClient(cluster.database.engine, { member: cluster.member(name) }, []);
  try {
    let rows: unknown;
    for (const sql of statements) rows = await ask(sql);
    return rows;
  } finally {
    close();
  }
}

/** Waits until db1 has the primary's rows of the table, which it gets only by a clone. */
async function untilCloned(cluster: RealCluster, table: string): Promise<void> {
  const sql = `SELECT id, origin FROM ${CLIENT}.${table} ORDER BY id`;
  const expected = JSON.stringify(await runOn(cluster, "db2", sql));
  await until(`db1 with the primary's ${table}`, LIMITS, async () => {
    const found = await runOn(cluster, "db1", sql).then((rows) => JSON.stringify(rows), String);
    return found === expected || notYet(found.slice(0, 200));
  });
  await cluster.untilOnline();
}

async function screenOf(cluster: RealCluster, ...words: string[]): Promise<string> {
  const { stdout, stderr } = await cluster.rex(words);
  return (stdout + stderr).replaceAll(/\s+/g, " ");
}

/** Types each command that `ls` prints for the old data, and gives the client this query. */
async function queryOldData(cluster: RealCluster, sql: string): Promise<string[][]> {
  const results = [];
  for (const [, command = ""] of (await screenOf(cluster, "ls")).matchAll(/`rex (agent inspect [^`]+)`/g)) {
    const words = [...command.split(" "), "--config", cluster.host("db1").configPath];
    const { status, stdout, stderr } = await cluster.rex(words, { stdin: sql });
    expect([status, stderr]).toEqual([0, expect.not.stringContaining("ERROR")]);
    results.push(stdout.trim().split("\n").slice(1));
  }
  return results;
}

test.for([MARIADB, MYSQL])(
  "$title: the rows of a member that stopped at a conflict can be read until an operator acknowledges their loss",
  { timeout: 600_000 },
  async (database) => {
    const stage = await stageForTest(database);
    const cluster = await stage.cluster({
      count: 2,
      create: { durability: "sync", sync: { k: 1, onLoss: "degrade" }, settings: { autoRebuild: true } },
      server: { keep_rebuilds: "1" },
    });
    await cluster.untilOnline();
    const ask = (sql: string) => queryViaConnector(cluster, sql);
    await ask("CREATE TABLE orders (id INT PRIMARY KEY, origin TEXT)");
    const values = KEYS.map((id) => `(${id}, 'first')`).join();
    await runOn(cluster, "db1", "SET sql_log_bin = 0", `INSERT INTO ${CLIENT}.orders VALUES ${values}`);
    await cluster.untilSettled();
    expect(await cluster.rex(["switch", "to", "db2"])).toMatchObject({ status: 0 });
    await cluster.untilOnline();
    expect(await screenOf(cluster, "incidents", "last")).toContain("Nothing was lost");

    await ask("INSERT INTO orders VALUES (1, 'again')");
    await untilCloned(cluster, "orders");
    expect(await ask("SELECT id FROM orders")).toHaveLength(1);
    const report = await screenOf(cluster, "incidents", "last");
    expect(report).toContain("db1 may have had rows that db2 lacks: its replication stopped at error 1062");
    expect(report).not.toContain("Nothing was lost");
    expect(report).toMatch(/Left to do[^]*acknowledge/);

    // A second conflict, of another kind, after restarts. Only one rebuild's data is kept unless it is held.
    await cluster.host("db1").endAgent();
    await cluster.host("db1").startAgent();
    await cluster.coordinator.kill();
    await cluster.coordinator.start();
    await cluster.untilOnline();
    await runOn(
      cluster,
      "db2",
      "SET sql_log_bin = 0",
      `CREATE TABLE ${CLIENT}.notes (id INT PRIMARY KEY, origin TEXT)`,
    );
    await ask("INSERT INTO notes VALUES (1, 'second')");
    await untilCloned(cluster, "notes");

    expect(await screenOf(cluster, "ls")).toMatch(/error 1062 on table \w+\.orders and .* error 1146/);
    const sql = `SELECT id FROM ${CLIENT}.orders WHERE origin = 'first' ORDER BY id;`;
    expect(await queryOldData(cluster, sql)).toEqual([KEYS.map(String), []]);

    const [, acknowledge = ""] = /`(datasource \w+ acknowledge)`/.exec(await screenOf(cluster, "ls")) ?? [];
    expect(await cluster.rex(acknowledge.split(" "))).toMatchObject({ status: 0 });
    expect(await screenOf(cluster, "ls")).not.toContain("may have had writes");

    const live = ["agent", "inspect", cluster.member("db1").dataDirectory, "--config", cluster.host("db1").configPath];
    expect(await cluster.rex(live)).toMatchObject({ stderr: expect.stringContaining("present data directory") });
  },
);
