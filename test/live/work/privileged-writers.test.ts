/** Writers that get past `read_only`, in a switch. Spec: PROOF-8 */
import { createConnection } from "mysql2/promise";
import { expect, test } from "vitest";
import { MARIADB } from "../../harness/mariadb.ts";
import { MYSQL } from "../../harness/mysql.ts";
import { clusterOf } from "./cluster.ts";
import { hammer, run, switchTo, TABLE, TIMEOUT, untilItHas } from "./switching.ts";

test(
  "MariaDB stops for a privileged client, and locks a privileged routine out until the replicas have left",
  TIMEOUT,
  async () => {
    const cluster = await clusterOf(MARIADB, {});
    const routine = "CREATE PROCEDURE app.put(n int) INSERT INTO app.t VALUES (n)";
    await run(cluster, "db1", TABLE, routine, "CREATE USER mighty@'%'", "GRANT ALL ON *.* TO mighty@'%'");
    const idle = await createConnection({ host: "127.0.0.1", port: cluster.member("db1").port, user: "mighty" });
    idle.on("error", () => {});
    expect(await switchTo(cluster, "db2")).toContain("the account mighty is in use");

    const end = await hammer(cluster.member("db2").port, "app", "CALL app.put(?)");
    const { epoch } = await cluster.status();
    const switched = switchTo(cluster, "db3");
    await cluster.untilPrimary({ afterEpoch: epoch });
    // Later it could write there as on every replica.
    const acknowledged = await end();
    expect(await switched).toBeNull();
    for (const name of ["db1", "db2", "db3"]) await untilItHas(cluster, name, acknowledged);
    await cluster.untilOnline();
  },
);

test("MySQL refuses an account with every privilege", TIMEOUT, async () => {
  const cluster = await clusterOf(MYSQL, { count: 2 });
  await run(cluster, "db1", TABLE, "CREATE USER mighty@'%'", "GRANT ALL ON *.* TO mighty@'%' WITH GRANT OPTION");
  const end = await hammer(cluster.member("db1").port, "mighty");
  expect(await switchTo(cluster, "db2")).toBeNull();
  await untilItHas(cluster, "db2", await end());
  await cluster.untilOnline();
});
