/** A host is replaced although it is not lost. Spec: HOSTS-3 */
import { readFileSync } from "node:fs";
import { expect, onTestFinished, test } from "vitest";
import { parseJoin } from "#shared/protocol/join.ts";
import { DATASERVICE } from "../../support/harness/cluster.ts";
import { POSTGRES, withClient } from "../../support/harness/database.ts";
import { MARIADB } from "../../support/harness/mariadb.ts";
import { MYSQL } from "../../support/harness/mysql.ts";
import { Stage } from "../../support/harness/stage.ts";
import { queryViaConnector, insertHanging } from "../../support/servers/own-commit.ts";

const SOON = { timeout: 60_000, interval: 200 };

test.each([POSTGRES, MARIADB, MYSQL])(
  "$title: a replaced member's server stops replicating, and synchronous commits continue without it",
  { timeout: 300_000 },
  async (database) => {
    const stage = await Stage.open(() => {}, database);
    onTestFinished(async () => void (await stage.end()));
    const cluster = await stage.cluster({ create: { durability: "sync" } });
    await cluster.untilOnline();
    await queryViaConnector(cluster, database.sql.createDirect);
    expect((await cluster.rex(["member", "replace", "db3"])).stderr).toContain("--force");
    expect(await cluster.rex(["member", "replace", "db3", "--force"])).toMatchObject({
      status: 0,
      stdout: expect.stringMatching(/^rex_join_\S+\n$/),
    });
    const lacks = async (): Promise<boolean> => {
      const { port = 0 } = cluster.servers.find(({ member }) => member === "db3") ?? {};
      await queryViaConnector(cluster, "insert into direct(n) values (1)");
      const sql = "select n from direct";
      const own = await withClient(database, { port, deadlineMs: SOON.timeout }, (client) => client.query(sql));
      return (await queryViaConnector(cluster, sql)).length - own.rows.length >= 10;
    };
    await expect.poll(lacks, SOON).toBe(true);
    await expect.poll(async () => (await cluster.status()).durability, SOON).toMatchObject({ members: ["db2"] });
  },
);

test.each([POSTGRES, MARIADB, MYSQL])(
  "$title: after `member replace`, the old host's server cannot acknowledge commits in the member's name",
  { timeout: 300_000 },
  async (database) => {
    const stage = await Stage.open(() => {}, database);
    onTestFinished(async () => void (await stage.end()));
    const cluster = await stage.cluster({ create: { durability: "sync" } });
    await cluster.untilOnline();
    await queryViaConnector(cluster, database.sql.createDirect);
    const acknowledgers = async () => (await cluster.untilSettled()).durability.members.toSorted();
    await expect.poll(acknowledgers, SOON).toEqual(["db2", "db3"]);
    const { port = 0 } = cluster.servers.find(({ member }) => member === "db3") ?? {};
    const atOld = (sql: string) =>
      withClient(database, { port, deadlineMs: SOON.timeout }, async (client) => (await client.query(sql)).rows);
    // The old host acknowledges.
    await cluster.host("db2").freeze();
    await queryViaConnector(cluster, "insert into direct(n) values (0)");
    cluster.host("db2").thaw();
    await expect.poll(() => atOld("select n from direct").catch(String), SOON).toHaveLength(1);
    const old = cluster.host("db3");
    old.killAgents();
    await old.freeze();

    const line = parseJoin((await cluster.rex(["member", "replace", "db3", "--force"])).stdout);
    if ("refusal" in line) throw new Error(line.refusal);
    const view = await fetch(`${cluster.coordinator.url}/v1/dataservices/${DATASERVICE}/hosts/db3`, {
      headers: { authorization: `Bearer ${line.token}` },
    });
    const { streamTag } = (await view.json()) as { streamTag: string };
    await cluster.addMember("db3", line.token, await stage.pristine(), {
      more: { stream_tag: streamTag },
    });
    await cluster.untilOnline();
    await expect.poll(acknowledgers, SOON).toEqual(["db2", "db3"]);

    await Promise.all(["db2", "db3"].map((name) => cluster.host(name).crash()));
    const { outcome } = await insertHanging(cluster, 1);
    const oldLog = () => readFileSync(old.plan.server?.member.logFile ?? "", "utf8");
    const logged = oldLog().length;
    old.thaw();
    // PostgreSQL lets it stream. The others do not let it in.
    const hasTried = async (): Promise<boolean> =>
      (await atOld("select n from direct")).length > 1 || /error reconnecting/i.test(oldLog().slice(logged));
    await expect.poll(hasTried, SOON).toBe(true);
    expect(await Promise.race([outcome, queryViaConnector(cluster, "select 1").then(() => "waits")])).toBe("waits");
    await cluster.host("db3").startAgent();
    expect(await outcome).toBe("committed");
  },
);
