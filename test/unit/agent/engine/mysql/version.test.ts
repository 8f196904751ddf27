/** What depends on the version of MySQL. */
import { expect, test } from "vitest";
import { MYSQL } from "../../../../../agent/engine/mysql/engine.ts";

test("the log status is queried with the statement that each version supports", () => {
  expect(["8.0.33", "8.4.2"].map(MYSQL.logStatusSql)).toEqual(["SHOW MASTER STATUS", "SHOW BINARY LOG STATUS"]);
});
