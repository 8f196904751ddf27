/** docs/OPERATING.md is complete: every problem, state, command, key and setting is in it, and none that does not exist. */
import { globSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { afterAll, beforeAll, describe, expect, test } from "vitest";
import { typedName, DEFAULT_SETTINGS } from "#shared/domain/settings.ts";
import type { DatasourceStatus } from "#shared/protocol/api.ts";
import { ConfigError, readConfig } from "../../agent/config.ts";
import { TYPED_NAMES } from "../../cli/changeable.ts";
import { COMMANDS } from "../../cli/commands/table.ts";
import { Failure } from "../../cli/failure.ts";
import { reasonText } from "../../cli/render/reason.ts";
import { resolveSettings } from "../../cli/settings.ts";
import { EVENT_KINDS } from "../../worker/object/events.ts";

const ROOT = new URL("../../", import.meta.url).pathname;
const MANUAL = readFileSync(join(ROOT, "docs/OPERATING.md"), "utf8");

let directory: string;
beforeAll(() => {
  directory = mkdtempSync(join(tmpdir(), "operating-"));
  writeFileSync(join(directory, "token"), "a-token\n", { mode: 0o600 });
});
afterAll(() => rmSync(directory, { recursive: true }));

describe("when something is wrong", () => {
  const REASONS = wordsOfUnion("StateReason").filter((word) => word !== "none");

  test("every problem that `ls` can print is there by its code, and no other", () => {
    const printed = [
      ...REASONS,
      ...wordsOfUnion("AbortCode"),
      ...wordsOfUnion("BootstrapObstacle"),
      ...wordsIn("shared/core/cluster/problems/*.ts", /^.*\bcode(?:: | = ).*$|^.*const [A-Z_]+ = "[a-z-]+";$/gm),
      ...wordsIn("shared/core/cluster/**/admission.ts", /\bcode: "[a-z-]+"/g),
      ...wordsIn("agent/**/*.ts", /\btroubleOf\("[a-z-]+"/g),
      ...wordsIn("shared/core/member/**/*.ts", /\btrouble = \{ code: "[a-z-]+"/g),
    ];
    // "none" is no reason; a late poll is refused without a trace; an engine's own code stands in the text of a problem.
    const unprinted = new Set(["none", "stale-poll", "rebuild-not-allowed"]);
    const codes = new Set(printed.filter((word) => !unprinted.has(word)));
    expect(codes.size).toBeGreaterThan(60);
    const explained = [...section("When something is wrong").matchAll(/\[((?:`[a-z-]+`(?:, )?)+)\](?!\()/g)];
    expect(sorted(explained.flatMap(([, cell = ""]) => quoted(cell)))).toEqual(sorted(codes));
  });

  test("every state is there as it is printed, and no other", () => {
    const printed = REASONS.map((kind) => {
      const datasource = { member: "db2", reason: { kind, to: "db2" }, cause: kind };
      return reasonText(datasource as unknown as DatasourceStatus, "alpha");
    });
    const explained = [...section("States of a member").matchAll(/^\| `(?:FAILED|SHUNNED)\((.*?)\)` \[/gm)];
    expect(sorted(explained.map(([, text = ""]) => text.replace("'db1'", "'db2'")))).toEqual(sorted(printed));
  });
});

describe("the commands", () => {
  const text = section("Commands");
  const typed = rowsOf(text).flatMap(([cell = ""]) => quoted(cell));

  test("are all there, and no other", () => {
    const words = typed.map((line) => line.split(" ")[0] ?? "");
    expect(sorted(words)).toEqual(sorted(COMMANDS.map(({ name }) => name)));
  });

  test.each(COMMANDS.map((spec) => [spec.name, spec] as const))("%s has all its words and options", (name, spec) => {
    const words = [...spec.operands.matchAll(/\b[a-z]+\b/g)].map(([word]) => word);
    const options = spec.options.flatMap(({ flags }) => /--[a-z-]+/.exec(flags) ?? []);
    const own = typed.filter((line) => line.split(" ")[0] === name).join(" ");
    expect(words.filter((word) => !new RegExp(String.raw`\b${word}\b`).test(own + text))).toEqual([]);
    expect(options.filter((option) => !MANUAL.includes(option))).toEqual([]);
  });

  test("have no option that does not exist", () => {
    const known = COMMANDS.flatMap(({ options }) => options.flatMap(({ flags }) => /--[a-z-]+/.exec(flags) ?? []));
    const common = rowsOf(section("The console and the coordinator")).flatMap(([cell = ""]) => quoted(cell));
    const named = [...text.matchAll(/(?<=[ `])--[a-z][a-z-]+/g)].map(([option]) => option);
    expect(named.filter((option) => ![...known, ...common].includes(option))).toEqual([]);
  });
});

test("the settings of a dataservice are all there with their defaults: first those that can be changed", () => {
  const rows = rowsOf(section("Settings of a dataservice")).map(([name = "", value = ""]) => [quoted(name)[0], value]);
  const defaults = Object.entries(DEFAULT_SETTINGS).map(([key, value]) => [typedName(key), String(value)]);
  expect(Object.fromEntries(rows)).toEqual({ auto_rejoin: "false", ...Object.fromEntries(defaults) });
  expect(sorted(rows.slice(0, TYPED_NAMES.length).map(([name]) => name))).toEqual(sorted(TYPED_NAMES));
});

describe("agent.toml", () => {
  const text = section("The agent's configuration");
  /** Its keys by table: the rows below `**`[server]`**`, for example. */
  const tables = text.split(/^\*\*`\[(\w+)\]`\*\*/m);
  const documented = new Map(
    ["", ...tables.filter((_, index) => index % 2 === 1)].map((table, index) => {
      const rows = rowsOf((tables[index * 2] ?? "").split("\n### ")[0] ?? "");
      return [table, new Map(rows.map(([key = "", value = ""]) => [quoted(key)[0] ?? "", value]))] as const;
    }),
  );

  test.each(["", "server", "connector", "peer", "monitoring"])("has every key of [%s], and no other", (table) => {
    const known = complaintsOf(`${table === "" ? "" : `[${table}]\n`}no_such_key_at_all = 1\n`)
      .flatMap((line) => /no_such_key_at_all is no key of this file: known are (.*)$/.exec(line)?.[1] ?? [])
      .flatMap((keys) => keys.split(", "));
    const keys = [...(documented.get(table)?.keys() ?? [])];
    expect(sorted(keys)).toEqual(sorted(known.filter((key) => !documented.has(key))));
  });

  test("says which keys are required, and what the others are when they are left out", () => {
    const missing = complaintsOf("[server]\n[connector]\n[peer]\n[monitoring]\n").flatMap(
      (line) => / (\S+) is missing/.exec(line)?.[1] ?? [],
    );
    const flat = [...documented].flatMap(([table, keys]) =>
      [...keys].map(([key, value]) => [table === "" ? key : `${table}.${key}`, value] as const),
    );
    expect(sorted(flat.filter(([, value]) => value === "required").map(([key]) => key))).toEqual(sorted(missing));
    const lines = missing.map((key) => `${key} = ${valueFor(key)}`);
    const config = readConfig(write(`token_file = "token"\n${lines.join("\n")}\n[peer]\n`)) as unknown as Tree;
    const given = flat.flatMap(([key, value]) => {
      const actual = key.split(".").reduce<unknown>((at, part) => (at as Tree | undefined)?.[part], config);
      const isPlain = actual !== undefined && !missing.includes(key) && !/token|keep_directory/.test(key);
      return isPlain ? [[key, value, JSON.stringify(actual).replaceAll('"', "")] as const] : [];
    });
    expect(given.length).toBeGreaterThan(12);
    expect(given.filter(([, said, actual]) => said !== actual)).toEqual([]);
  });

  test("has an example that is one", () => {
    const [, example = ""] = /```toml\n(dataservice = [^]*?)```/.exec(text) ?? [];
    expect(readConfig(write(example.replace("/etc/interrex/token", "token")))).toMatchObject({
      host: "db1",
      server: { rebuild: "refuse" },
      connector: { read_only_port: 6433 },
      peer: { port: 7432 },
    });
  });
});

describe("the environment", () => {
  test.each([
    ["REX_", "{agent,cli,worker}/**/*.ts"],
    ["INTERREX_", "agent/engine/**/clone-command.ts"],
  ])("has every variable %s..., and no other", (prefix, files) => {
    const variable = new RegExp(String.raw`\b${prefix}[A-Z_]+\b`, "g");
    const named = rowsOf(MANUAL).flatMap((cells) => cells.join(" ").match(variable) ?? []);
    expect(sorted(named)).toEqual(sorted(sourcesOf(files).flatMap((source) => source.match(variable) ?? [])));
  });

  test("has every key of rex.toml, and no other", () => {
    const path = join(directory, "rex.toml");
    writeFileSync(path, 'no_such_key = "x"\n');
    const rows = rowsOf(section("The console and the coordinator")).filter((cells) => cells.length === 4);
    const keys = rows.flatMap(([, , key = ""]) => quoted(key));
    expect(remedyOf(() => resolveSettings({ config: path }, {}))).toBe(`use ${keys.join(", ")}`);
  });
});

test("the events for alarms exist", () => {
  const events = rowsOf(section("Webhooks")).flatMap(([cell = ""]) => quoted(cell));
  expect(events.length).toBeGreaterThan(3);
  expect(events.filter((event) => !EVENT_KINDS.includes(event))).toEqual([]);
});

type Tree = Record<string, unknown>;

/** What stands below a heading, with the smaller headings in it. */
function section(title: string): string {
  const [heading = "", marks = ""] = new RegExp(String.raw`^(#+) ${title}$`, "m").exec(MANUAL) ?? [];
  if (heading === "") throw new Error(`docs/OPERATING.md has no heading '${title}'`);
  const rest = MANUAL.slice(MANUAL.indexOf(`${heading}\n`) + heading.length);
  const end = rest.search(new RegExp(String.raw`^#{1,${marks.length}} `, "m"));
  return end === -1 ? rest : rest.slice(0, end);
}

/** The cells of all rows of tables, without their heads. */
function rowsOf(text: string): string[][] {
  return text
    .split("\n")
    .filter((line, index, lines) => line.startsWith("| ") && !lines[index + 1]?.startsWith("|--"))
    .map((line) =>
      line
        .slice(1, -1)
        .split("|")
        .map((cell) => cell.trim()),
    );
}

/** The texts between backticks. */
function quoted(text: string): string[] {
  return [...text.matchAll(/`([^`]+)`/g)].map(([, word = ""]) => word);
}

function sorted(words: Iterable<string | null | undefined>): string[] {
  return [...new Set(words)].map(String).toSorted();
}

function sourcesOf(pattern: string): string[] {
  const paths = globSync(pattern, { cwd: ROOT });
  if (paths.length === 0) throw new Error(`no source is at ${pattern}`);
  return paths.map((path) => readFileSync(join(ROOT, path), "utf8"));
}

/** The words in double quotes, or backticks, of all places that fit. */
function wordsIn(pattern: string, place: RegExp): string[] {
  const places = sourcesOf(pattern).flatMap((source) => source.match(place) ?? []);
  return places.flatMap((text) =>
    [...text.matchAll(/(?<!\[)["`]([a-z]+(?:-[a-z]+)*)["`]/g)].map(([, word = ""]) => word),
  );
}

/** The words of an exported union: of its members, or of their `kind`. */
function wordsOfUnion(name: string): string[] {
  const declaration = new RegExp(String.raw`^export type ${name} =([^]*?);\n\n`, "m");
  const [, union = ""] =
    sourcesOf("shared/**/*.ts")
      .map((source) => declaration.exec(source))
      .find(Boolean) ?? [];
  const words = [...union.matchAll(/^ {2}\| (?:\{ kind: )?"([a-z-]+)"/gm)].map(([, word = ""]) => word);
  if (words.length === 0) throw new Error(`no union ${name} is exported below shared/`);
  return words;
}

function write(toml: string): string {
  const path = join(directory, "agent.toml");
  writeFileSync(path, toml, { mode: 0o600 });
  return path;
}

function complaintsOf(toml: string): string[] {
  try {
    readConfig(write(toml));
  } catch (error) {
    if (error instanceof ConfigError) return error.lines;
    throw error;
  }
  return [];
}

function remedyOf(work: () => void): string {
  try {
    work();
  } catch (error) {
    if (error instanceof Failure) return error.parts.remedy;
    throw error;
  }
  return "";
}

function valueFor(key: string): string {
  if (key.endsWith("port")) return key.startsWith("server") ? "5432" : "6432";
  return key === "coordinator" ? '"https://interrex.example.com"' : `"${key.split(".").at(-1)?.replace("_", "-")}"`;
}
