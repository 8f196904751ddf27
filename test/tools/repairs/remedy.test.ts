import { expect, test } from "vitest";
import { parseRemedy } from "./remedy.ts";

function parse(remedy: string, commands: string[] = [], mayForce = false) {
  return parseRemedy({ member: "db2", code: "(unknown)", detail: "", remedy, commands }, { mayForce });
}

test("the simulated operator types a remedy's main commands, and not the alternatives that follow them", () => {
  const commands = ["datasource db1 fail", "failover", "datasource db1 recover"];
  const remedy = "Run `datasource db1 fail`, then `failover`; to bring db1 back, run `datasource db1 recover`.";
  expect(parse(remedy, commands)).toEqual(commands.slice(0, 2).map((line) => ({ kind: "console", line })));
});

test("the simulated operator types a remedy's --force command only if the test allows force", () => {
  const remedy = "Start db3. To stop waiting, run `failover --force`.";
  expect(parse(remedy, ["failover --force"])).toEqual([]);
  expect(parse(remedy, ["failover --force"], true)).toEqual([{ kind: "console", line: "failover --force" }]);
});

test("the simulated operator runs a remedy's SQL or `kill` on the member named in the remedy, or else on the member that has the problem", () => {
  expect(parse("Run `STOP REPLICA; START REPLICA` there.")).toEqual([
    { kind: "sql", member: "db2", statements: ["STOP REPLICA", "START REPLICA"] },
  ]);
  expect(parse("Run `kill -INT 42` on db1.")).toEqual([{ kind: "signal", member: "db1", signal: "SIGINT", pid: 42 }]);
});

test("the simulated operator skips a command in a remedy's text that has a placeholder, or is not in the problem's list of commands", () => {
  expect(parse("`PURGE BINARY LOGS TO 'FILE'` frees space. Or run `member replace db2`.")).toEqual([]);
});
