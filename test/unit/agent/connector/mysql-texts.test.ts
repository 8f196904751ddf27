/** What the connector reads in the texts of MariaDB's and MySQL's requests. Spec: KEEP-3, KEEP-5 */
import { expect, test } from "vitest";
import { stripCommentsAndStrings, findUserVariables } from "../../../../agent/connector/keep/mysql/sql-text.ts";
import { Tally } from "../../../../agent/connector/keep/mysql/tally.ts";
import { findEffects } from "../../../../agent/connector/keep/mysql/sql-effects.ts";

test("comments and strings are stripped from MySQL's SQL, but versioned comments count as code", () => {
  expect(stripCommentsAndStrings("select 'it''s' /* a */, -- b'\n1 # c\n/*!50000 + 2 */")).toBe("select '' , 1 + 2 ");
});

test("the connector finds a user variable in SQL, whether or not the server treats a backslash before a quote as an escape", () => {
  const names = (text: string) => findUserVariables(text).map(({ name }) => name);
  expect(names(String.raw`do '\', @a := 1, '\''`)).toContain("a");
  expect(names(String.raw`do '\'', @b := 1`)).toContain("b");
  expect(names("select 'me@example.org', @@version, @`Odd name`")).toEqual(["odd name"]);
});

test("a user variable counts as assigned only in an assignment, not where it is read", () => {
  const assigned = findUserVariables("set @a = @b = 1, @c := 2; select 1, 2 into @d, @e; insert into t values (@f)");
  expect(assigned.filter(({ isAssigned }) => isAssigned).map(({ name }) => name)).toEqual(["a", "c", "d", "e"]);
});

test("updating a column that is named like a setting does not count as changing the setting", () => {
  expect(findEffects("update users set time_zone = 'UTC'", true).settings).toEqual([]);
  expect(findEffects("set names utf8mb4, TIME_ZONE = 'sql_mode'", true).settings).toEqual(["names", "time_zone"]);
});

test.each([
  ["/* app */ SELECT 1", "select"],
  ["/*!40101 SET NAMES utf8 */", "set"],
  ["/*!99999 SET @a = 1 */", null],
  ["set password = 'x'", null],
  ["with c as (select 1) update t, c set n = 1", null],
])(
  "the connector predicts which of MySQL's statement counters the statement %s raises: %s (null means none)",
  (text, counted) => {
    expect(new Tally(false).countedAs(text)).toBe(counted);
  },
);
