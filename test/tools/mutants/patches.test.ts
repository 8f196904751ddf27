/** The list of planted faults is whole: each can be planted, and breaks a rule that exists. */
import { readFileSync } from "node:fs";
import { join } from "node:path";
import { fileURLToPath } from "node:url";
import { expect, test } from "vitest";
import { readPages, rulesIn } from "../spec-index/rules.ts";
import { plant } from "./fault.ts";
import { FAULTS, QUICK } from "./list.ts";
import type { Findings } from "./page.ts";

const ROOT = fileURLToPath(new URL("../../../", import.meta.url));
const textOf = (path: string) => readFileSync(join(ROOT, path), "utf8");
const RULES = new Set([...readPages(ROOT)].flatMap(([file, page]) => rulesIn(file, page)).map(({ id }) => id));

test.each(FAULTS.map((fault) => [fault.id, fault] as const))(
  "the deliberate bug %s can be planted in the source, and names an existing rule",
  (_, fault) => {
    expect(plant(textOf(fault.file), fault)).not.toBe(textOf(fault.file));
    expect(RULES).toContain(fault.rule);
  },
);

test("every deliberate bug has a unique id, and the quick mutation run lists only existing ones", () => {
  const ids = FAULTS.map(({ id }) => id);
  expect(new Set(ids).size).toBe(ids.length);
  for (const id of QUICK) expect(ids).toContain(id);
});

test("every deliberate bug has a recorded test that catches it: `npm run mutants -- --only ID` records one", () => {
  const findings = JSON.parse(textOf("test/tools/mutants/findings.json")) as Findings;
  expect(FAULTS.map(({ id }) => id).filter((id) => (findings[id]?.kind ?? "nobody") === "nobody")).toEqual([]);
});

test("planting a deliberate bug fails with its id if the text to replace is missing or ambiguous", () => {
  const fault = { id: "x", rule: "G1", what: "", file: "a.ts", search: "one", replace: "two" };
  expect(() => plant("zero", fault)).toThrow("fault 'x': its text is found 0 times in a.ts");
  expect(() => plant("one one", fault)).toThrow("fault 'x': its text is found 2 times in a.ts");
});
