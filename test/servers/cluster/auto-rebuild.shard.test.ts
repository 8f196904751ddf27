/** Two primaries crash in turn, each with a commit that no replica has. Spec: REBUILD-1, REBUILD-4, REBUILD-5, REBUILD-7 */
import { existsSync, readFileSync } from "node:fs";
import { join } from "node:path";
import { afterAll, expect, onTestFinished, test } from "vitest";
import { WritingClients } from "../../support/harness/clients.ts";
import { DATASERVICE } from "../../support/harness/cluster.ts";
import { POSTGRES } from "../../support/harness/database.ts";
import { MARIADB } from "../../support/harness/mariadb.ts";
import { MYSQL } from "../../support/harness/mysql.ts";
import { Stage } from "../../support/harness/stage.ts";
import { notYet, until } from "../../support/harness/until.ts";
import { queryViaConnector, crashWithOwnCommit, insertHanging } from "../../support/servers/own-commit.ts";

const SOON = { deadlineMs: 120_000, everyMs: 100 };
const stages: Stage[] = [];

afterAll(async () => {
  for (const stage of stages) await stage.end();
});

test.each([POSTGRES, MARIADB, MYSQL])(
  "$title: with auto_rebuild, commits continue without an operator after two primaries crash in turn",
  { timeout: 400_000 },
  async (database) => {
    const stage = await Stage.open(() => {}, database);
    stages.push(stage);
    const cluster = await stage.cluster({ create: { durability: "sync", settings: { autoRejoin: true } } });
    await cluster.untilOnline();
    await queryViaConnector(cluster, database.sql.createDirect);
    const clients = new WritingClients({
      database,
      connectorPort: cluster.connectorPort,
      holdTimeoutMs: 60_000,
      everyMs: 500,
    });
    onTestFinished(() => clients.abandon());
    await clients.start();
    const crashed = [await crashWithOwnCommit(cluster, 1), await crashWithOwnCommit(cluster, 2)];
    const { outcome: hanging } = await insertHanging(cluster, 3);
    await until("two diverged members, and commits that wait", SOON, async () => {
      const { problems } = await cluster.status();
      const diverged = problems.filter(({ facts }) => facts?.["hasDiverged"] === true);
      const isStuck = diverged.length === 2 && problems.some(({ code }) => code === "commits-wait");
      return isStuck || notYet(JSON.stringify(problems));
    });

    expect(await cluster.rex(["set", "auto_rebuild", "true"])).toMatchObject({ status: 0 });
    // On MariaDB and MySQL it blocks the copy, and must not be told success before there is a replica.
    expect(await hanging).toMatch(database === POSTGRES ? /^committed$/ : /Connection lost|ECONNRESET/);
    const { problems } = await cluster.untilOnline();
    expect(problems.map(({ code }) => code)).not.toContain("writes-lost");
    await queryViaConnector(cluster, "insert into direct(n) values (4)");
    expect((await queryViaConnector(cluster, "select n from direct order by n")).map(({ n }) => Number(n))).toEqual([
      1, 2, 3, 4,
    ]);
    const { events } = await cluster.client.events(DATASERVICE, 0);
    // A client that retries finds the rows of the terminated commits, which no replica has yet.
    const gaps = events.filter(({ kind }) => kind === "durability-broken").map((event) => JSON.stringify(event));
    expect(gaps.map((gap) => gap.includes("unacknowledged-commits"))).toEqual(database === POSTGRES ? [] : [true]);
    // Before that, `auto_rejoin` may start a server whose log is not read yet, and rightly give it up.
    const allowedAt = events.findIndex(({ kind }) => kind === "setting-changed");
    expect(allowedAt).toBeGreaterThan(0);
    expect(events.slice(allowedAt).filter(({ kind }) => kind === "recovery-failed")).toEqual([]);
    await clients.stop();
    const present = await clients.present();
    expect([...clients.kept.acks, ...clients.perWrite.acks].filter(({ n }) => !present.has(n))).toEqual([]);
    for (const name of crashed) {
      const list = join(cluster.host(name).stateDirectory, "diverged", "automatic-rebuilds.json");
      const saved = (JSON.parse(readFileSync(list, "utf8")) as { path: string }[]).map(({ path }) => path);
      expect(saved.filter((path) => path.includes(".diverged-") && existsSync(path))).toHaveLength(1);
    }
    expect(await cluster.end()).toEqual([]);
  },
);

test(
  "the warning about writes lost in a failover names the files that preserve them, even after the coordinator is restored from a backup",
  { timeout: 400_000 },
  async () => {
    const stage = await Stage.open(() => {}, POSTGRES);
    stages.push(stage);
    // The loss happens only once the wait for the crashed primary has run out.
    const cluster = await stage.cluster({ create: { settings: { autoRebuild: true, bootWaitMs: 1_000 } } });
    const { epoch } = await cluster.untilOnline();
    const backup = join(cluster.directory, "backup.json");
    expect(await cluster.rex(["coordinator", "backup", backup])).toMatchObject({ status: 0 });
    const [primary, ...replicas] = [cluster.host("db1"), cluster.host("db2"), cluster.host("db3")];
    await Promise.all(replicas.map((each) => each.crash()));
    await queryViaConnector(cluster, POSTGRES.sql.createDirect);
    await primary.crash();
    await Promise.all(replicas.map((each) => each.startAgent()));
    await cluster.untilPrimary({ afterEpoch: epoch });
    await primary.startAgent();
    await cluster.untilOnline();
    const saved = async () =>
      (await cluster.status()).problems?.find(({ code }) => code === "writes-lost")?.facts?.["saved"];
    const paths = await saved();
    expect(paths).toContainEqual(expect.stringContaining(".diverged-"));
    expect((paths as string[]).filter((path) => !existsSync(path))).toEqual([]);

    expect(await cluster.rex(["coordinator", "restore", backup, "--force", "--yes"])).toMatchObject({ status: 0 });
    await until("the loss, at the restored coordinator", SOON, async () => Boolean(await saved()));
    expect(await saved()).toEqual(paths);
    expect(await cluster.rex(["datasource", "db1", "acknowledge"])).toMatchObject({ status: 0 });
    expect(await saved()).toBeUndefined();
    expect(await cluster.end()).toEqual([]);
  },
);
