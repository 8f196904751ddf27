/** Values as people type them, in the console and in agent.toml. */
import { mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { expect, onTestFinished, test } from "vitest";
import { buildSettingSchema, zTokenSpec } from "#shared/protocol/api.ts";
import { readConfig } from "../../../agent/config/config.ts";
import { runArgs } from "../../../cli/run.ts";
import { createSessionState, type Screen } from "../../../cli/session.ts";
import { parseScript } from "../../../cli/script.ts";
import { parseSeconds } from "../../../cli/settings.ts";
import { parsePairs } from "../../../cli/commands/operands.ts";

test.each([
  ["a 1 b=2 c = 3 d= 4 e =5", "a:1 b:2 c:3 d:4 e:5"],
  ["ttl 5 s poll 1s", "ttl:5 s poll:1s"],
  ["a 1 c", undefined],
])("the words `%s` are parsed into the name-value pairs %s", (line, pairs) => {
  expect(
    parsePairs(line.split(" "))
      ?.map((pair) => pair.join(":"))
      .join(" "),
  ).toBe(pairs);
});

test.each([
  ["set durability", /^usage: set durability .*sync K /s, /maintenance|timing/],
  ["set POLICY manual", /^usage: set policy .*maintenance {2}/s, /durability/i],
  ["set ttl_ms", /^usage: set ttl_ms VALUE\n.*The default is 12000\./s, /policy/],
  ["set site_failover", /^usage: set site_failover \{manual\|automatic\}/, /units/],
  ["set nonsense", /^usage: set \{policy /, /nonsense/],
  ["switch to db2", /^usage: switch /, /usage: set/],
])("`help %s` explains only the named command or setting", async (words, shown, leftOut) => {
  let said = "";
  const print = (text: string) => (said += text);
  const screen = { write: print, note: print } as unknown as Screen;
  const how = { input: "script", signal: new AbortController().signal } as const;
  await runArgs(
    { screen, state: createSessionState(), environment: {}, flags: {} },
    ["help", ...words.split(" ")],
    how,
  );
  expect(said).toMatch(shown);
  expect(said).not.toMatch(leftOut);
});

test("quotes group words into one argument, and an apostrophe inside a word is literal", () => {
  const script = `token create viewer --label "Anna B; #1" # hers\r\nx --label='a+b@c.de';y o'brien o'neil`;
  expect(parseScript(script)).toEqual([
    ["token", "create", "viewer", "--label", "Anna B; #1"],
    ["x", "--label=a+b@c.de"],
    ["y", "o'brien", "o'neil"],
  ]);
  expect(zTokenSpec.safeParse({ kind: "viewer", label: "anna+db@example.com" }).success).toBe(true);
});

test("a duration flag is in seconds, unless it has a unit", () => {
  expect(["0.5", "2min", "250MS"].map((text) => parseSeconds("--wait", text, 1))).toEqual([500, 120_000, 250]);
});

test("a setting of type string accepts only its choices, and one of type list accepts only a list", () => {
  const site = buildSettingSchema({ type: "string", default: "a", choices: ["a", "b"], meaning: "" });
  const sites = buildSettingSchema({ type: "list", default: [], meaning: "" });
  const tried = [site.safeParse("b"), site.safeParse("c"), sites.safeParse(["x"]), sites.safeParse("x")];
  expect(tried.map(({ success }) => success)).toEqual([true, false, true, false]);
});

function configWith(top: string, server: string, connector: string) {
  const directory = mkdtempSync(join(tmpdir(), "interrex-values-"));
  onTestFinished(() => rmSync(directory, { recursive: true }));
  const text = `dataservice = "alpha"\nhost = "db1"\ncoordinator = "http://127.0.0.1:1"\ntoken = "t"\nstate_directory = "s"\n${top}
[server]\ndata_directory = "d"\nbin_directory = "b"\nsocket_directory = "k"\nlog_file = "l"\nport = "5432"\n${server}
[connector]\nport = 1\n${connector}\n`;
  writeFileSync(join(directory, "agent.toml"), text.replaceAll("\n", "\r\n"), { mode: 0o600 });
  return readConfig(join(directory, "agent.toml"));
}

test("agent.toml accepts units and booleans in any letter case, with or without quotes", () => {
  const config = configWith(
    'fence_ms = 2s # slow disk\nlog_level = "WARN"',
    'member_slots = false\nprobe_timeout_ms = "1.5 s"\nengine = "Postgres"',
    'accept_proxy = Yes\nsend_proxy = "on"\nhold_timeout_ms = 2min',
  );
  expect(config).toMatchObject({
    fence_ms: 2_000,
    log_level: "warn",
    server: { member_slots: "off", probe_timeout_ms: 1_500, engine: "postgres", port: 5432 },
    connector: { accept_proxy: true, send_proxy: true, hold_timeout_ms: 120_000 },
  });
  expect(() => configWith('fence_ms = "10MB"', "", "")).toThrow(/fence_ms = "10MB": .*such as 5s/);
});
