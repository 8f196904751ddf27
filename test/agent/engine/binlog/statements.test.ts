/** Which errant statements count as harmless, and what is shown of the others. Spec: RECOVER-1 */
import { expect, test } from "vitest";
import { changesNoData, withoutValues } from "../../../../agent/engine/binlog/errant/statements.ts";

test.each([
  "flush status",
  "FLUSH PRIVILEGES, ERROR LOGS",
  "FLUSH TABLES `app`.`a b`, t",
  "ANALYZE  TABLE `kept` ",
  "ANALYZE TABLE app.kept PERSISTENT FOR ALL",
  "OPTIMIZE TABLE a, app.b",
])("%s changes no data", (statement) => {
  expect(changesNoData(statement)).toBe(true);
});

test.each([
  "ANALYZE DELETE FROM kept",
  "ANALYZE UPDATE kept SET id = 1",
  "REPAIR TABLE kept",
  "TRUNCATE TABLE kept",
  "ALTER TABLE kept FORCE",
  "FLUSH STATUS; DROP TABLE kept",
  "/*!50000 DELETE FROM kept WHERE 'x' = */ FLUSH STATUS",
  "-- FLUSH STATUS\nDROP TABLE kept",
  "DELETE FROM kept /*\nFLUSH STATUS\n*/",
  "XA COMMIT X'31',X'',1",
  "",
])("%j may change data", (statement) => {
  expect(changesNoData(statement)).toBe(false);
});

test.each([
  ["DROP   TABLE\n`app`.`kept`", "DROP TABLE `app`.`kept`"],
  ["CREATE USER eve IDENTIFIED BY 'secret'", "CREATE USER eve ..."],
  ["SET PASSWORD FOR 'eve'@'%'='*secret'", "SET PASSWORD FOR ..."],
  ['/* secret */ UPDATE kept SET said = "secret"', "UPDATE kept SET said ..."],
  ["INSERT INTO kept VALUES (1, 'secret')", "INSERT INTO kept ..."],
  ["insert into kept select true, 0x736563726574", "insert into kept ..."],
  ["DELETE FROM kept WHERE secret", "DELETE FROM kept ..."],
  ["ALTER TABLE kept COMMENT _utf8'secret'", "ALTER TABLE kept COMMENT ..."],
  [
    "CREATE SERVER s FOREIGN DATA WRAPPER mysql OPTIONS (PASSWORD 'secret')",
    "CREATE SERVER s FOREIGN DATA WRAPPER mysql OPTIONS ...",
  ],
])("%j is shown as %j", (statement, shown) => {
  expect(withoutValues(statement)).toBe(shown);
});
