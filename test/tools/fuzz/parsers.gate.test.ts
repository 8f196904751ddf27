/** A seeded sample of `npm run fuzz`. */
import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { afterAll, expect, test, vi } from "vitest";
import { allTargets, checkCase } from "./parsers/check.ts";
import { repeating } from "./parsers/inputs.ts";

const SEEDS = 40;
const directory = mkdtempSync(join(tmpdir(), "interrex-fuzz-"));
const targets = allTargets(directory);

vi.setConfig({ testTimeout: 600_000 });
afterAll(() => rmSync(directory, { recursive: true }));

test.each(Object.entries(targets))("the parser %s does not crash, and takes linear time", async (_, target) => {
  for (let seed = 1; seed <= SEEDS; seed += 1) await expect(checkCase(target, seed)).resolves.toBeTypeOf("number");
});

test.each([
  ["secrets", "", "://:"],
  ["secrets", "pass=", String.raw`\"`],
  ["mysql-gtids", "3e11fa47-71ca-11e1-9e33-c80aa9429562", ":1"],
  ["mysql-binlog", `\xfebin${"\0".repeat(9)}\xff\xff\xff\xff`, "\0"],
])("the parser %s takes linear time on %j followed by many repetitions of %j", async (name, head, part) => {
  await expect(checkCase({ ...targets[name], draw: () => repeating(head, part, "") }, 1)).resolves.toBeTypeOf("number");
});
