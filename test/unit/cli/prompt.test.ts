import { describe, expect, it } from "vitest";
import { COMMANDS, listCommands } from "../../../cli/commands/table.ts";
import { renderCommandHelp } from "../../../cli/render/help.ts";
import { complete, formatPrompt } from "../../../cli/shell.ts";
import { parseScript } from "../../../cli/script.ts";

const MEMBERS = ["db1", "db2", "app1"];

describe("tab completion", () => {
  it.each<[string, string[]]>([
    ["fa", ["failover "]],
    ["swi", ["switch "]],
    ["switch to d", ["db1 ", "db2 "]],
    ["failover ", ["to "]],
    ["failover to d", ["db1 ", "db2 "]],
    ["failover to db1 ", []],
    ["datasource a", ["app1 "]],
    ["datasource db2 rest", ["restore ", "restart "]],
    ["datasource db2 provision ", ["from "]],
    ["datasource db2 provision from d", ["db1 ", "db2 "]],
    ["datasource db2 shun --f", ["--force "]],
    ["set dur", ["durability "]],
    ["set auto", ["auto_rejoin ", "auto_rebuild "]],
    ["set auto_rejoin ", ["true ", "false "]],
    ["ls ", ["db1 ", "db2 ", "app1 "]],
    ["set durability s", ["sync "]],
    ["set durability sync 2 ", ["block ", "degrade "]],
    ["set durability async ", []],
    ["set policy ma", ["manual ", "maintenance "]],
    ["set force ", ["true ", "false "]],
    ["set policy manual ", []],
    ["token ", ["create ", "ls ", "revoke "]],
    ["token create v", ["viewer "]],
    ["webhook d", ["deliveries ", "delete "]],
    ["events --fol", ["--follow "]],
    ["help wa", ["watch "]],
    ["nonsense ", []],
  ])("completes '%s'", (line, expected) => {
    expect(complete(line, listCommands("session"), MEMBERS)[0]).toEqual(expected);
  });
});

describe("help", () => {
  it.each(COMMANDS.map((spec) => [spec.name, spec] as const))("for %s shows an example", (name, spec) => {
    const example = spec.availability === "command-line" ? `rex ${name}` : name;
    expect(renderCommandHelp(spec)).toMatch(new RegExp(`^Example:\\n  ${example}`, "m"));
  });
});

describe("a script", () => {
  it("is split into commands at line breaks and semicolons, and comments are dropped", () => {
    expect(parseScript("ls;  failover to db2 ;\n# ls; ls\n\nevents # --follow\n")).toEqual([
      ["ls"],
      ["failover", "to", "db2"],
      ["events"],
    ]);
  });
});

describe("the prompt", () => {
  it("shows the mode and the dataservice", () => {
    expect(formatPrompt({ isExpert: false }, "alpha")).toBe("[LOGICAL] /alpha > ");
    expect(formatPrompt({ isExpert: true }, "alpha")).toBe("[LOGICAL:EXPERT] /alpha > ");
    expect(formatPrompt({ isExpert: false }, null)).toBe("[LOGICAL] / > ");
  });
});
