/** What depends on the version of MySQL. */
import { expect, test } from "vitest";
import { checkVersion } from "../../../../agent/engine/mysql/check.ts";
import { MYSQL } from "../../../../agent/engine/mysql/engine.ts";

test.each([
  ["5.7.44-log", false],
  ["8.0.4", false],
  ["8.0.25", false],
  ["8.0.26", true],
  ["8.0.33-0ubuntu0.22.04.1", true],
  ["8.3.0", false],
  ["8.4.2", true],
  ["9.6.0", true],
  ["10.0.0", false],
  ["10.11.6-MariaDB", false],
])("%s passes the check: %s", (version, ok) => {
  expect(checkVersion(version).level).toBe(ok ? "ok" : "fail");
});

test("each version is asked for its log in its own words", () => {
  expect(["8.0.33", "8.4.2"].map(MYSQL.logStatus)).toEqual(["SHOW MASTER STATUS", "SHOW BINARY LOG STATUS"]);
});
