/** Restarts with a replica that is an hour behind on purpose. Spec: RESTART-1, RESTART-2 */
import { expect, test } from "vitest";
import { POSTGRES, withClient } from "../../support/harness/database.ts";
import { MARIADB } from "../../support/harness/mariadb.ts";
import { MYSQL } from "../../support/harness/mysql.ts";
import { runAsAgent } from "../engine-contract/mysql-clients.ts";
import { query } from "../postgres/members.ts";
import { until } from "../../support/harness/until.ts";
import { clientAt, clusterOf, eventsOf, SYNC_1 } from "./cluster.ts";

const DELAY = {
  postgres: ["ALTER SYSTEM SET recovery_min_apply_delay = '1h'", "SELECT pg_reload_conf()"],
  mariadb: ["STOP SLAVE", "CHANGE MASTER TO master_delay = 3600", "START SLAVE"],
  mysql: ["STOP REPLICA SQL_THREAD", "CHANGE REPLICATION SOURCE TO SOURCE_DELAY = 3600", "START REPLICA SQL_THREAD"],
};

test.each([
  ...[POSTGRES, MARIADB, MYSQL].map((database) => ({ database, command: "restart --rolling" })),
  { database: POSTGRES, command: "config set shared_buffers=24MB --restart" },
])(
  "$database.title: $command finishes with a delayed replica, which keeps its delay",
  { timeout: 300_000 },
  async ({ database, command }) => {
    const cluster = await clusterOf(database, { create: SYNC_1 });
    const delayed = cluster.member("db2");
    const run = async (sql: string, port = cluster.connectorPort) =>
      (await withClient(database, { port, deadlineMs: 60_000 }, (client) => client.query(sql))).rows;
    await run("CREATE TABLE orders (n int PRIMARY KEY)");
    const reader = await clientAt(database, delayed.port);
    await until("the table", () => reader.query("SELECT n FROM orders").catch(() => null));
    expect(await cluster.rex(["member", "set", "db2", "never-primary", "on"])).toMatchObject({ status: 0 });
    if (database === POSTGRES) for (const sql of DELAY.postgres) await query(delayed, sql);
    else await runAsAgent(delayed, ...DELAY[database.engine]);
    await cluster.untilSettled();
    await run("INSERT INTO orders VALUES (1)");
    // It reconnects when it leaves the synchronous set, and lags meanwhile too.
    await until("its lag, with the row received", async () => {
      const { datasources } = await cluster.status();
      const hasAll = new Set(datasources.map(({ position }) => position?.lsn)).size === 1;
      return hasAll && datasources.some(({ member, latencyMs }) => member === "db2" && (latencyMs ?? 0) > 2_000);
    });

    const { status, stdout, stderr } = await cluster.rex(command.split(" "));
    expect({ status, stdout, stderr }).toMatchObject({ status: 0 });
    expect((await eventsOf(cluster)).map(({ kind }) => kind)).toContain("delay-awaited");
    expect(await cluster.untilOnline(() => ["db2"])).toMatchObject({ primary: "db3" });
    await run("INSERT INTO orders VALUES (2)");
    expect(await run("SELECT n FROM orders")).toHaveLength(2);
    expect(await run("SELECT n FROM orders", delayed.port)).toEqual([]);
    await until(
      "the reason",
      async () =>
        (await cluster.status()).problems?.some(
          ({ member, remedy }) => member === "db2" && remedy.includes("its delay"),
        ) ?? false,
    );
  },
);
