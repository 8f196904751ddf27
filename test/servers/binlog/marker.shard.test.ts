/** Errors that quote a row or a statement are reported without it. Spec: DATA-1 */
import { expect, test } from "vitest";
import { CLIENT, MARIADB } from "../../support/harness/mariadb.ts";
import { findMarker, MARKER } from "../../support/harness/marker.ts";
import { MYSQL } from "../../support/harness/mysql.ts";
import { notYet, until } from "../../support/harness/until.ts";
import { stageForTest } from "../../support/servers/fixtures.ts";
import { openClient } from "../../tools/settings-sweep/client.ts";

test.for([MARIADB, MYSQL])(
  "$title: no value of a row reaches the coordinator",
  { timeout: 400_000 },
  async (database) => {
    const cluster = await (await stageForTest(database)).cluster();
    await cluster.untilOnline();
    const runOn = async (name: string, ...statements: string[]) => {
      const { ask, close } = openClient(database.engine, { member: cluster.member(name) }, []);
      try {
        for (const sql of [`USE ${CLIENT}`, ...statements]) await ask(sql);
      } finally {
        close();
      }
    };
    const untilReported = (member: string, pattern: RegExp) =>
      until(`${member} stopped`, { deadlineMs: 60_000, everyMs: 250 }, async () => {
        const { problems } = await cluster.status();
        return (
          problems.some((each) => each.member === member && pattern.test(each.detail)) ||
          notYet(JSON.stringify(problems))
        );
      });
    const insert = (id: number, prefix: string) => `INSERT INTO users VALUES (${id}, '${prefix}${MARKER}')`;
    await runOn("db1", "CREATE TABLE users (id INT PRIMARY KEY, email VARCHAR(80) UNIQUE)");
    await cluster.untilSettled();
    const unlock = database === MYSQL ? ["SET GLOBAL super_read_only = 0"] : [];
    await runOn("db2", ...unlock, "SET sql_log_bin = 0", insert(-1, "a"), "SET GLOBAL lc_messages = 'de_DE'");
    await runOn("db3", ...unlock, "SET sql_log_bin = 0", insert(-1, "b"));

    await runOn("db1", insert(1, "a"), "SET binlog_format = STATEMENT", insert(2, "b"));
    await untilReported("db2", /1062 Duplicate entry in Write_rows\w* on table \w+\.users/);
    await untilReported("db3", /1062 Duplicate entry/);
    expect(await findMarker(cluster)).toEqual([]);

    // A failed recovery and a failed promotion each report the applier's error again.
    await cluster.rex(["datasource", "db3", "recover"]);
    await cluster.rex(["switch", "to", "db2", "--force"]);
    expect(await findMarker(cluster)).toEqual([]);
  },
);
