/** A report on a PostgreSQL replica holds up the replay of an ALTER TABLE, and the primary changes. Spec: SYNC-12 */
import { expect, test } from "vitest";
import type { CreateOptions } from "../../support/harness/cluster.ts";
import { POSTGRES, withClient } from "../../support/harness/database.ts";
import { until } from "../../support/harness/until.ts";
import { clientAt, clusterOf, eventsOf, SYNC_1 } from "./cluster.ts";

async function blockReplay(create: CreateOptions) {
  const cluster = await clusterOf(POSTGRES, { create, lines: ["max_standby_streaming_delay = -1"] });
  const write = (sql: string) =>
    withClient(POSTGRES, { port: cluster.connectorPort, deadlineMs: 60_000 }, (client) => client.query(sql));
  const { port } = cluster.member("db3");
  const [report, other] = [await clientAt(POSTGRES, port), await clientAt(POSTGRES, port)];
  const untilRow = (sql: string) => until(sql, async () => (await other.query(sql)).rows.length > 0);
  await write("CREATE TABLE orders (n int); CREATE TABLE others (n int)");
  await untilRow("SELECT FROM pg_class WHERE relname = 'orders'");
  await report.query("BEGIN; SELECT FROM orders");
  await write("ALTER TABLE orders ADD COLUMN more int");
  await untilRow("SELECT FROM pg_locks WHERE NOT granted");
  await other.query("BEGIN; SELECT FROM others");
  return { cluster, write, report, other };
}

async function failOverDuringReport(create: CreateOptions) {
  const { cluster, write, report, other } = await blockReplay(create);
  expect(await cluster.rex(["member", "set", "db2", "priority", "200"])).toMatchObject({ status: 0 });
  const { epoch } = await cluster.untilSettled();
  await cluster.host("db1").kill();
  expect(await cluster.untilPrimary({ afterEpoch: epoch })).toMatchObject({ primary: "db2" });
  await write("INSERT INTO orders VALUES (1)");
  return { cluster, report, other };
}

test("a long query that blocks a replica's replay is terminated, with an event, if synchronous commits wait for that replica", async () => {
  const { cluster, report, other } = await failOverDuringReport(SYNC_1);
  await expect(report.query("SELECT 1")).rejects.toThrow(/connection/);
  await other.query("COMMIT");
  await until("the event", async () =>
    (await eventsOf(cluster)).some(
      ({ kind, data }) => kind === "condition-restored" && data["code"] === "reader-blocks-stream",
    ),
  );
});

test("with asynchronous commits, a failover spares a long query that blocks a replica's replay, and the replica rejoins afterwards", async () => {
  const { cluster, report } = await failOverDuringReport({ durability: "async" });
  await until("db3 is out", async () => {
    const { datasources } = await cluster.status();
    return datasources.some(({ member, state }) => member === "db3" && state !== "online");
  });
  expect((await report.query("SELECT * FROM orders")).rows).toEqual([]);
  await report.query("COMMIT");
  await cluster.untilOnline(() => ["db1"]);
});

test("a switch to a replica that lags behind a long query is rolled back, with a remedy that works", async () => {
  const { cluster, write, report, other } = await blockReplay({ durability: "async" });
  const trySwitch = () => cluster.rex(["switch", "to", "db3", "--yes"]);
  await other.query("COMMIT");
  await write("INSERT INTO others SELECT generate_series(1, 100000)");
  expect(await trySwitch()).toMatchObject({
    status: 1,
    stderr: expect.stringMatching(/catch-up-timed-out[^]*end any query/),
  });
  await write("INSERT INTO orders VALUES (1)");
  await report.query("COMMIT");
  expect(await trySwitch()).toMatchObject({ status: 0 });
  expect((await write("SELECT n FROM orders")).rows).toEqual([{ n: 1 }]);
});
