/** What the manual says by hand about configuration and events is so. */
import { globSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { expect, onTestFinished, test } from "vitest";
import { readConfig } from "../../../agent/config/config.ts";
import { resolveSettings } from "../../../cli/settings.ts";
import { manualFiles, tableOfContents } from "../../../packaging/manual.ts";
import { EVENT_KINDS } from "../../../worker/object/events.ts";
import { ROOT } from "../../support/runner/suites.ts";

const read = (path: string): string => readFileSync(join(ROOT, path), "utf8");
const textOf = (pattern: string): string => globSync(pattern, { cwd: ROOT }).map(read).join("\n");

function written(name: string, text: string): string {
  const directory = mkdtempSync(join(tmpdir(), "interrex-manual-"));
  onTestFinished(() => rmSync(directory, { recursive: true }));
  writeFileSync(join(directory, "token"), "a-token\n", { mode: 0o600 });
  writeFileSync(join(directory, name), text, { mode: 0o600 });
  return join(directory, name);
}

test("the example agent.toml is valid", () => {
  const [, example = ""] = /```toml\n(dataservice = [^]*?)```/.exec(read("docs/reference/agent-toml.md")) ?? [];
  expect(readConfig(written("agent.toml", example.replace("/etc/interrex/token", "token")))).toMatchObject({
    host: "db1",
    connector: { read_only_port: 6433 },
  });
});

test.each([
  ["REX_", "{agent,cli,selfhost,worker}/**/*.ts"],
  ["INTERREX_", "agent/**/{clone-command,hooks}.ts"],
])("the manual lists exactly the %s... variables that the code uses", (prefix, sources) => {
  const variable = new RegExp(String.raw`\b${prefix}[A-Z_]+\b`, "g");
  expect(new Set(textOf("docs/operate/*.md").match(variable))).toEqual(new Set(textOf(sources).match(variable)));
});

test("the manual lists exactly the keys of rex.toml", () => {
  const keys = read("docs/operate/console.md").match(/(?<=^\| `--[^|]*\|[^|]*\| `)\w+/gm) ?? [];
  expect(() => resolveSettings({ config: written("rex.toml", 'no_such_key = "x"\n') }, {})).toThrow(
    expect.objectContaining({ parts: expect.objectContaining({ remedy: `use ${keys.join(", ")}` }) }),
  );
});

test("the events that the webhooks page lists exist", () => {
  const events = read("docs/operate/webhooks.md").match(/(?<=^\| `)[a-z-]+/gm) ?? [];
  expect(events.length).toBeGreaterThan(3);
  expect(events.filter((event) => !EVENT_KINDS.includes(event))).toEqual([]);
});

test("the index leads to every page once, except those that only redirect", () => {
  const pages = manualFiles().filter((path) => path.endsWith(".md") && !read(path).includes("This page has moved"));
  expect(
    tableOfContents()
      .match(/(?<=\]\().*(?=\)$)/gm)
      ?.toSorted(),
  ).toEqual(pages.toSorted());
});
