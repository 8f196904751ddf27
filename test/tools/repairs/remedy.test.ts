import { expect, test } from "vitest";
import { parseRemedy } from "./remedy.ts";

function parse(remedy: string, commands: string[] = [], mayForce = false) {
  return parseRemedy({ member: "db2", code: "(unknown)", detail: "", remedy, commands }, { mayForce });
}

test("the simulated operator types the commands that a remedy gives first, and not its alternatives", () => {
  const commands = ["datasource db1 fail", "failover", "datasource db1 recover"];
  const remedy = "Run `datasource db1 fail`, then `failover`; to bring db1 back, run `datasource db1 recover`.";
  expect(parse(remedy, commands)).toEqual(commands.slice(0, 2).map((line) => ({ kind: "console", line })));
});

test("the simulated operator types a remedy's --force command only if the test allows force", () => {
  const remedy = "Start db3. To stop waiting, run `failover --force`.";
  expect(parse(remedy, ["failover --force"])).toEqual([]);
  expect(parse(remedy, ["failover --force"], true)).toEqual([{ kind: "console", line: "failover --force" }]);
});

test("the simulated operator sends SQL and signals to the member that a remedy names, or else to the member with the problem", () => {
  expect(parse("Run `STOP REPLICA; START REPLICA` there.")).toEqual([
    { kind: "sql", member: "db2", statements: ["STOP REPLICA", "START REPLICA"] },
  ]);
  expect(parse("Run `kill -INT 42` on db1.")).toEqual([{ kind: "signal", member: "db1", signal: "SIGINT", pid: 42 }]);
});

test("the simulated operator skips a remedy's command if it has a placeholder, or the problem does not list it", () => {
  expect(parse("`PURGE BINARY LOGS TO 'FILE'` frees space. Or run `member replace db2`.")).toEqual([]);
});
