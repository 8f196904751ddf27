/** A verification on MariaDB or MySQL that fails on a row is reported without it. Spec: DATA-1 */
import { readFileSync, renameSync } from "node:fs";
import { join } from "node:path";
import { describe, expect, test } from "vitest";
import { findMarker, MARKER } from "../../support/harness/marker.ts";
import { withSingle } from "./single.ts";

const TIMEOUT = { timeout: 240_000 };

describe.each(["mariadb-backup", "clone"] as const)("%s", (tool) => {
  const single = withSingle(tool);
  const run = (...statements: string[]) => single.ask("app", statements.join("//\n"));

  test.for(["ROW", "STATEMENT"])(
    "a replay in the format %s that hits a duplicate key does not report the key",
    TIMEOUT,
    async (format) => {
      const table = `users_${format.toLowerCase()}`;
      const insert = `INSERT INTO ${table} VALUES\n('${MARKER}')`;
      await run(`CREATE TABLE ${table} (email varchar(80) PRIMARY KEY)`, insert);
      await single.rex("backup");
      await run("SET sql_log_bin = 0", `DELETE FROM ${table}`);
      await run(`SET binlog_format = ${format}`, insert);
      await single.untilArchived();
      expect(await single.rex("backup verify", 1)).toMatch(/error\s+1062\s+Duplicate\s+entry/);
      expect(await findMarker(single.cluster)).toEqual([]);
    },
  );

  test("a row that CHECK TABLE quotes stays on its host", TIMEOUT, async () => {
    if (tool === "clone")
      await run(
        `CREATE TABLE parts (email varchar(80) PRIMARY KEY) PARTITION BY RANGE COLUMNS (email)
          (PARTITION p0 VALUES LESS THAN ('a'), PARTITION p1 VALUES LESS THAN (MAXVALUE))`,
        "CREATE TABLE part (email varchar(80) PRIMARY KEY)",
        `INSERT INTO part VALUES ('${MARKER}')`,
        "ALTER TABLE parts EXCHANGE PARTITION p0 WITH TABLE part WITHOUT VALIDATION",
      );
    else {
      // The table gets another's rows, which its index lacks. The check then computes the column, and warns of the value.
      const columns = "email varchar(80), n int AS (CAST(email AS SIGNED)), KEY (n)";
      await run(
        `CREATE TABLE parts (${columns}) ENGINE = MyISAM`,
        `CREATE TABLE part (${columns}) ENGINE = MyISAM`,
        "INSERT INTO parts (email) VALUES ('7')",
        `INSERT IGNORE INTO part (email) VALUES ('${MARKER}')`,
        "FLUSH TABLES",
      );
      const directory = join(single.member("db1").dataDirectory, "app");
      renameSync(join(directory, "part.MYD"), join(directory, "parts.MYD"));
      await run("DROP TABLE part");
    }
    await single.rex("backup");
    await single.untilArchived();
    expect(await single.rex("backup verify", 1)).toMatch(/is\s+damaged\s+in\s+app\.parts/);
    expect(readFileSync(join(single.cluster.host("db1").plan.directory, "agent.log"), "utf8")).toContain(MARKER);
    expect(await findMarker(single.cluster)).toEqual([]);
  });
});
