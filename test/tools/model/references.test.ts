/** What ties the models to the specification and the code, and how a verifier's report is judged. None of it needs spin. */
import { readdirSync, readFileSync } from "node:fs";
import { join } from "node:path";
import { describe, expect, test } from "vitest";
import { readPages, rulesIn } from "../spec-index/rules.ts";
import { SEARCHES } from "./searches.ts";
import { MODELS, readModel, ROOT } from "./source.ts";
import { parseReport } from "./spin.ts";

const RULE_IDS = new Set([...readPages(ROOT)].flatMap(([file, page]) => rulesIn(file, page).map(({ id }) => id)));

const DECLARED = new Set(
  readdirSync(join(ROOT, "shared"), { recursive: true, encoding: "utf8" })
    .filter((name) => name.endsWith(".ts"))
    .flatMap((name) => readFileSync(join(ROOT, "shared", name), "utf8").match(/(?<=\b(?:function|class) )\w+/g) ?? []),
);

describe.for(MODELS)("%s.pml", (name) => {
  const { path, bounds, goals, rules, cited } = readModel(name);
  const searches = SEARCHES[name];

  test("names only rules and functions that exist", () => {
    expect(cited.functions.length).toBeGreaterThan(10);
    expect([...cited.ids, ...rules.map(({ id }) => id)].filter((id) => !RULE_IDS.has(id))).toEqual([]);
    expect(cited.functions.filter((each) => !DECLARED.has(each))).toEqual([]);
  });

  test("has a model check for the removal of each safety rule, and for each state that the model should reach", () => {
    const switches = [...readFileSync(path, "utf8").matchAll(/^bool (\w+)/gm)].map(([, each]) => each);
    expect(rules.map((rule) => rule.name)).toEqual(switches);
    const removed = searches.flatMap(({ needs = [], secondGuards = {} }) => [...needs, ...Object.keys(secondGuards)]);
    expect(new Set(removed)).toEqual(new Set(switches));
    expect(new Set(searches.flatMap((search) => search.goals ?? []))).toEqual(new Set(goals));
  });

  test("defines every size limit that its model checks set", () => {
    expect(Object.keys(bounds)).toEqual(
      expect.arrayContaining(searches.flatMap((search) => Object.keys(search.bounds))),
    );
  });

  test("has every one of its safety rules listed in docs/internals/model.md", () => {
    const page = readFileSync(join(ROOT, "docs/internals/model.md"), "utf8");
    expect(rules.filter(({ id }) => !page.includes(id))).toEqual([]);
  });
});

describe("a report of the model checker spin", () => {
  const FULL =
    "Full statespace search for:\nState-vector 9 byte, depth reached 7, errors: 0\n 1.25e+06 states, stored\n";

  test("of a full search counts as exhaustive", () => {
    expect(parseReport(FULL, null, 1)).toMatchObject({ kind: "exhausted", states: 1_250_000 });
  });

  test.for([
    `error: max search depth too small\n${FULL}`,
    `pan: reached -DMEMLIM bound\nWarning: Search not completed\n${FULL}`,
    `pan: out of memory\n${FULL}`,
    `${FULL}pan: failed with SIGKILL`,
    FULL.replace("Full", "Bit"),
    `pan:1: assertion violated - invalid array index (at depth 3)\n${FULL.replace("errors: 0", "errors: 1")}`,
    "",
  ])("does not count as exhaustive if it is %j", (report) => {
    expect(parseReport(report, null, 1).kind).toBe("incomplete");
  });
});
