/** A dump's global lock waits behind a long query, and writers wait behind the lock. */
import { expect, test } from "vitest";
import { MARIADB } from "../../support/harness/mariadb.ts";
import { MYSQL } from "../../support/harness/mysql.ts";
import { statementsIn } from "../binlog/watched.ts";
import { runAsAgent } from "../engine-contract/mysql-clients.ts";
import { until } from "../../support/harness/until.ts";
import { clientAt, clusterOf } from "./cluster.ts";

test.each([MARIADB, MYSQL])(
  "$title: when a pending global lock blocks writers, the reported problem names the query in its way, and the remedy frees them",
  async (database) => {
    const cluster = await clusterOf(database, { count: 1 });
    const primary = cluster.member("db1");
    const [slow, writer] = [await clientAt(database, primary.port), await clientAt(database, primary.port)];
    const problem = async () => (await cluster.status()).problems?.find(({ code }) => code === "global-lock") ?? null;
    await runAsAgent(primary, "GRANT PROCESS ON *.* TO app");
    const watcher = await clientAt(database, primary.port);
    const untilState = (like: string) =>
      until(like, async () => {
        const { rows } = await watcher.query(
          `SELECT id AS id FROM information_schema.processlist WHERE command = 'Query' AND state LIKE '${like}'`,
        );
        return rows[0] ?? null;
      });
    await writer.query("CREATE TABLE orders (n INT PRIMARY KEY) SELECT 1 AS n");
    // MariaDB's lock does not wait for a reader.
    const sql = database === MYSQL ? "SELECT SLEEP(600) FROM orders" : "UPDATE orders SET n = SLEEP(600) WHERE n = 1";
    void slow.query(sql).catch(() => {});
    const { id } = await untilState("User sleep");
    const dump = runAsAgent(primary, "FLUSH TABLES WITH READ LOCK");
    await untilState("Waiting for%");
    const written = writer.query("INSERT INTO orders VALUES (2)");

    const { detail, remedy } = await until("the problem", problem);
    expect(detail).toContain(`that of session ${String(id)} (app@`);
    await runAsAgent(primary, ...statementsIn(remedy));
    await Promise.all([dump, written]);
    await until("its end", async () => (await problem()) === null);
  },
);
