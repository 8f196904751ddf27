/** The documents name files, rules and commands: what they name must be there. */
import { existsSync, globSync, readFileSync } from "node:fs";
import { join } from "node:path";
import { fileURLToPath } from "node:url";
import { describe, expect, test } from "vitest";
import { guaranteesIn, readPages, rulesIn } from "../../tools/spec-index/rules.ts";
import { readTags } from "../../tools/spec-index/tags.ts";
import { zCommand } from "#shared/domain/wire/commands.ts";

const ROOT = new URL("../../../", import.meta.url);
const PAGES = readPages(fileURLToPath(ROOT));
const SPEC = [...PAGES.values()].join("\n");

describe("the specification", () => {
  const rules = [...PAGES].flatMap(([file, page]) => rulesIn(file, page));
  const tags = readTags(fileURLToPath(ROOT));
  const known = new Set([...rules.map(({ id }) => id), ...[...PAGES.values()].flatMap(guaranteesIn)]);

  test("gives each rule a unique id", () => {
    expect(rules.length).toBeGreaterThan(80);
    expect(rules.map(({ id }) => id)).toEqual([...new Set(rules.map(({ id }) => id))]);
    expect(rules.filter(({ text }) => text === "").map(({ id }) => id)).toEqual([]);
  });

  test("refers only to rules that it defines", () => {
    const kinds = [...new Set(rules.map(({ id }) => id.replace(/-\d+$/, "")))].join("|");
    const spokenOf = [...SPEC.matchAll(new RegExp(String.raw`\b(?:${kinds})-\d+\b`, "g"))].map(([id]) => id);
    expect(spokenOf.filter((id) => !known.has(id))).toEqual([]);
  });

  test("has each rule's id in a comment in the code and in a test", () => {
    const without = (isTest: boolean) =>
      rules.map(({ id }) => id).filter((id) => !tags.some((tag) => tag.rule === id && tag.isTest === isTest));
    expect({ code: without(false), tests: without(true) }).toEqual({ code: [], tests: [] });
  });

  test("defines every rule that a comment names", () => {
    expect(tags.filter(({ rule }) => !known.has(rule))).toEqual([]);
  });

  test("lists every command that a member can receive in its table of the member's answers", () => {
    const [, table = ""] = /^## What a member answers ([^]*?)^##/m.exec(SPEC) ?? [];
    const rows = [...table.matchAll(/^\| ((?:`[\w-]+`(?:, )?)+) \|/gm)].flatMap(([, kinds = ""]) =>
      [...kinds.matchAll(/`([\w-]+)`/g)].map(([, kind]) => kind),
    );
    const commands = zCommand.options.map(({ shape }) => shape.kind.value);
    expect(rows.toSorted()).toEqual(commands.toSorted());
  });
});

const DOCUMENTS = globSync(["*.md", "docs/**/*.md", "test/README.md"], { cwd: ROOT });

test.each(DOCUMENTS)("%s names paths that exist", (path) => {
  const text = read(path);
  const named = [
    ...text.matchAll(/`((?:agent|bench|cli|demo|docs|harness|scripts|selfhost|shared|sim|test|worker)\/[\w./-]*)`/g),
  ];
  const linked = [...text.matchAll(/\]\((?!https?:|#)([^)#]+)\)/g)];
  const paths = [...named, ...linked].map(([, to = ""]) => to);
  expect(paths.filter((to) => !exists(to) && !existsSync(new URL(to, new URL(path, ROOT))))).toEqual([]);
});

test.each(DOCUMENTS)("%s names source files that exist, also without their folder", (path) => {
  const sources = globSync("{agent,cli,scripts,selfhost,shared,test,worker}/**/*.{ts,mjs}", {
    cwd: ROOT,
  }).map((file) => `/${file}`);
  const named = [...read(path).matchAll(/`([a-z][a-z/-]*\.(?:ts|mjs))`/g)].map(([, name = ""]) => name);
  expect(named.filter((name) => !exists(name) && !sources.some((file) => file.endsWith(`/${name}`)))).toEqual([]);
});

test.each(DOCUMENTS)("%s links to headings that exist", (path) => {
  const linked = [...read(path).matchAll(/\]\((?!https?:)([^)#]*)#([^)]+)\)/g)];
  const broken = linked.filter(([, to = "", anchor = ""]) => !anchorsOf(to ? join(path, "..", to) : path).has(anchor));
  expect(broken.map(([link]) => link)).toEqual([]);
});

function read(path: string): string {
  return readFileSync(new URL(path, ROOT), "utf8");
}

function exists(path: string): boolean {
  return existsSync(new URL(path, ROOT));
}

/** The anchors that GitHub gives to a page's headings. */
function anchorsOf(path: string): Set<string> {
  const headings = [...read(path).matchAll(/^#+ (.*)$/gm)].map(([, heading = ""]) => heading.toLowerCase());
  return new Set(headings.map((heading) => heading.replaceAll(/[^\w\- ]/g, "").replaceAll(" ", "-")));
}
