/** A switch leaves a MariaDB or MySQL primary running where that is safe, and stops it elsewhere. Spec: PROOF-8, SWITCH-11 */
import { appendFileSync } from "node:fs";
import { describe, expect, test } from "vitest";
import { readMetadata } from "../../../agent/engine/binlog/server/metadata.ts";
import { DATASERVICE } from "../../support/harness/cluster.ts";
import { MARIADB, optionFilePath } from "../../support/harness/mariadb.ts";
import { MYSQL } from "../../support/harness/mysql.ts";
import { untilSwitched } from "../../support/harness/scenarios/switch.ts";
import { until } from "../../support/harness/until.ts";
import { clientAt, clusterOf, SYNC_1 } from "./cluster.ts";
import { hammer, run, switchTo, TABLE, TIMEOUT, untilItHas } from "./switching.ts";

describe.each([MARIADB, MYSQL])("$title", (database) => {
  test.each([
    { count: 2, create: SYNC_1 },
    { count: 3, create: {} },
  ])(
    "a switch in a dataservice of $count members restarts no server, despite writers that bypass the connector and a scheduled event",
    TIMEOUT,
    async (options) => {
      const cluster = await clusterOf(database, { ...options, lines: ["event-scheduler = ON"] });
      const names = cluster.servers.map(({ member }) => member);
      await run(
        cluster,
        "db1",
        TABLE,
        "CREATE TABLE app.ticks (n int AUTO_INCREMENT PRIMARY KEY, port int)",
        "CREATE EVENT app.tick ON SCHEDULE EVERY 1 SECOND DO INSERT INTO app.ticks (port) VALUES (@@port)",
        "CREATE USER mighty@'%'",
        "GRANT ALL ON *.* TO mighty@'%' WITH GRANT OPTION",
      );
      for (const [index, from] of names.entries()) {
        const to = names[(index + 1) % names.length]!;
        const { port } = cluster.member(from);
        await until(
          "the event",
          async () => (await run(cluster, from, `SELECT n FROM app.ticks WHERE port = ${port}`)).length > 0,
        );
        const users = ["app", database === MYSQL ? "mighty" : "app"];
        const ends = await Promise.all(users.map((user) => hammer(port, user)));
        expect(await switchTo(cluster, to)).toBeNull();
        const acknowledged = (await Promise.all(ends.map((end) => end()))).flat();
        await run(cluster, to, `INSERT INTO app.t VALUES (${-1 - index})`);
        for (const name of names) await untilItHas(cluster, name, [...acknowledged, -1 - index]);
        const settings = "SELECT @@event_scheduler AS scheduler, CONCAT(@@innodb_fast_shutdown) AS shutdown";
        expect(await run(cluster, from, settings)).toEqual([{ scheduler: "OFF", shutdown: "1" }]);
      }
      await cluster.untilOnline();
    },
  );

  test(
    "a switch stops the old primary's server, and says why, if it has a prepared XA transaction or a setting that needs a restart",
    TIMEOUT,
    async () => {
      const lines = [
        "innodb-buffer-pool-size = 256M",
        "innodb-max-dirty-pages-pct = 88",
        "innodb-max-dirty-pages-pct-lwm = 80",
      ];
      lines.push(
        ...(database === MYSQL
          ? ["innodb-redo-log-capacity = 1G", "innodb-idle-flush-pct = 0"]
          : ["innodb-log-file-size = 256M"]),
      );
      const cluster = await clusterOf(database, { count: 2, lines });
      await run(cluster, "db1", TABLE);
      const client = await clientAt(database, cluster.member("db1").port);
      await client.query("XA START 'x'; INSERT INTO t VALUES (1); XA END 'x'; XA PREPARE 'x'");
      await client.end();
      expect(await switchTo(cluster, "db2")).toBe("it has prepared XA transactions");
      await run(cluster, "db2", "XA COMMIT 'x'");
      await untilItHas(cluster, "db1", [1]);

      const db2 = cluster.member("db2");
      appendFileSync(optionFilePath(db2), "innodb-read-io-threads = 3\nback-log = 77\n");
      const fill = Array.from({ length: 6 }, (_, n) => `INSERT INTO app.big VALUES (${n}, REPEAT('x', 10000000))`);
      await run(cluster, "db2", "CREATE TABLE app.big (n int PRIMARY KEY, body longblob)", ...fill);
      // The agent dies in the flush. The next one restores the limits.
      const { op } = await cluster.client.command(DATASERVICE, { command: "switch", to: "db1" });
      await until("the flush", () => readMetadata(db2.dataDirectory).dirtyLimits ?? false);
      cluster.host("db2").killAgent();
      await cluster.client.command(DATASERVICE, { command: "cancel" });
      await cluster.host("db2").upgradeAgent();
      await expect(untilSwitched(cluster, op)).rejects.toThrow("cancelled");
      await until("its end", () => !readMetadata(db2.dataDirectory).dirtyLimits);
      const limits = "SELECT @@innodb_max_dirty_pages_pct AS most, @@innodb_max_dirty_pages_pct_lwm AS least";
      expect(await run(cluster, "db2", limits)).toEqual([{ most: 88, least: 80 }]);
      expect(await switchTo(cluster, "db1")).toBe("a restart was pending");
    },
  );
});
