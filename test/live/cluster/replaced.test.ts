/** A host is replaced although it is not lost. Spec: HOSTS-3 */
import { expect, onTestFinished, test } from "vitest";
import { POSTGRES, withClient } from "../../../harness/database.ts";
import { MARIADB } from "../../../harness/mariadb.ts";
import { MYSQL } from "../../../harness/mysql.ts";
import { Stage } from "../../../harness/stage.ts";
import { ask } from "../support/own-commit.ts";

const SOON = { timeout: 60_000, interval: 200 };

test.each([POSTGRES, MARIADB, MYSQL])(
  "$title: its server stops replicating, and synchronous commits continue without it",
  { timeout: 300_000 },
  async (database) => {
    const stage = await Stage.open(() => {}, database);
    onTestFinished(async () => void (await stage.end()));
    const cluster = await stage.cluster({ create: { durability: "sync" } });
    await cluster.untilOnline();
    await ask(cluster, database.sql.createDirect);
    expect((await cluster.rex(["member", "replace", "db3"])).stderr).toContain("--force");
    expect(await cluster.rex(["member", "replace", "db3", "--force"])).toMatchObject({
      status: 0,
      stdout: expect.stringMatching(/^rex_join_\S+\n$/),
    });
    const lacks = async (): Promise<boolean> => {
      const { port = 0 } = cluster.servers.find(({ member }) => member === "db3") ?? {};
      await ask(cluster, "insert into direct(n) values (1)");
      const sql = "select n from direct";
      const own = await withClient(database, { port, deadlineMs: SOON.timeout }, (client) => client.query(sql));
      return (await ask(cluster, sql)).length - own.rows.length >= 10;
    };
    await expect.poll(lacks, SOON).toBe(true);
    await expect.poll(async () => (await cluster.status()).durability, SOON).toMatchObject({ members: ["db2"] });
  },
);
