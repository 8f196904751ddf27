import { expect, test } from "vitest";
import { parseRemedy } from "./remedy.ts";

function parse(remedy: string, commands: string[] = [], mayForce = false) {
  return parseRemedy({ member: "db2", code: "(unknown)", detail: "", remedy, commands }, { mayForce });
}

test("the operator types the first sentence's commands, and not the alternatives", () => {
  const commands = ["datasource db1 fail", "failover", "datasource db1 recover"];
  const remedy = "Run `datasource db1 fail`, then `failover`; to bring db1 back, run `datasource db1 recover`.";
  expect(parse(remedy, commands)).toEqual(commands.slice(0, 2).map((line) => ({ kind: "console", line })));
});

test("--force is typed only if commits are at stake", () => {
  const remedy = "Start db3. To stop waiting, run `failover --force`.";
  expect(parse(remedy, ["failover --force"])).toEqual([]);
  expect(parse(remedy, ["failover --force"], true)).toEqual([{ kind: "console", line: "failover --force" }]);
});

test("SQL and signals go to the member that the remedy names, or else to the problem's", () => {
  expect(parse("Run `STOP REPLICA; START REPLICA` there.")).toEqual([
    { kind: "sql", member: "db2", statements: ["STOP REPLICA", "START REPLICA"] },
  ]);
  expect(parse("Run `kill -INT 42` on db1.")).toEqual([{ kind: "signal", member: "db1", signal: "SIGINT", pid: 42 }]);
});

test("a command with a placeholder, or one that the problem does not list, is not typed", () => {
  expect(parse("`PURGE BINARY LOGS TO 'FILE'` frees space. Or run `member replace db2`.")).toEqual([]);
});
