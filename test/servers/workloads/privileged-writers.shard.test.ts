/** Writers that get past `read_only`, in a switch. Spec: PROOF-8 */
import { createConnection } from "mysql2/promise";
import { expect, test } from "vitest";
import { DATASERVICE } from "../../support/harness/cluster.ts";
import { MARIADB } from "../../support/harness/mariadb.ts";
import { MYSQL } from "../../support/harness/mysql.ts";
import { untilSwitched } from "../../support/harness/scenarios/switch.ts";
import { until } from "../../support/harness/until.ts";
import { clusterOf } from "./cluster.ts";
import { hammer, run, switchTo, TABLE, TIMEOUT, untilItHas } from "./switching.ts";

test(
  "MariaDB keeps running in a switch, and then refuses the writes of a privileged account and of a privileged routine",
  TIMEOUT,
  async () => {
    const cluster = await clusterOf(MARIADB, {});
    const routine = "CREATE PROCEDURE app.put(n int) INSERT INTO app.t VALUES (n)";
    await run(cluster, "db1", TABLE, routine, "CREATE USER mighty@'%'", "GRANT ALL ON *.* TO mighty@'%'");
    const { port } = cluster.member("db1");
    const ends = [await hammer(port, "mighty"), await hammer(port, "app", "CALL app.put(?)")];
    expect(await switchTo(cluster, "db2")).toBeNull();
    await cluster.untilOnline();
    const acknowledged = (await Promise.all(ends.map((end) => end()))).flat();
    for (const name of ["db1", "db2", "db3"]) await untilItHas(cluster, name, acknowledged);
    await cluster.untilOnline();
  },
);

test(
  "a switch does not restart MariaDB while a client calls a routine defined by root, and lists the readers terminated on the target",
  TIMEOUT,
  async () => {
    const cluster = await clusterOf(MARIADB, { count: 2 });
    const routine = "CREATE DEFINER = root@localhost PROCEDURE app.slow() DO SLEEP(0.3)";
    await run(cluster, "db1", TABLE, routine);
    const connect = async (name: string) => {
      const connection = await createConnection({ host: "127.0.0.1", port: cluster.member(name).port, user: "app" });
      connection.on("error", () => {});
      return connection;
    };
    const [caller, dump] = [await connect("db1"), await connect("db2")];
    const calling = (async () => {
      for (;;) await caller.query("CALL app.slow()");
    })().catch(() => {});
    await dump.query("START TRANSACTION WITH CONSISTENT SNAPSHOT");
    const shown = "SELECT 1 FROM information_schema.processlist WHERE user = 'root' AND host LIKE '%:%'";
    await until("the definer in the process list", async () => (await run(cluster, "db1", shown)).length > 0);
    const { op } = await cluster.client.command(DATASERVICE, { command: "switch", to: "db2" });
    const transcript = (await untilSwitched(cluster, op)).transcript.join("\n");
    await calling;
    expect(transcript).not.toContain("IS RESTARTED");
    expect(transcript).toMatch(/TERMINATED \d SESSIONS? OF READERS ON 'db2@/);
    expect(transcript).toContain(`  session ${dump.threadId} (user=app, `);
  },
);

test(
  "MySQL keeps running in a switch, and refuses writes even from an account with every privilege",
  TIMEOUT,
  async () => {
    const cluster = await clusterOf(MYSQL, { count: 2 });
    await run(cluster, "db1", TABLE, "CREATE USER mighty@'%'", "GRANT ALL ON *.* TO mighty@'%' WITH GRANT OPTION");
    const end = await hammer(cluster.member("db1").port, "mighty");
    expect(await switchTo(cluster, "db2")).toBeNull();
    await untilItHas(cluster, "db2", await end());
    await cluster.untilOnline();
  },
);
