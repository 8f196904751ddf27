/** Runs cases of the repair checker as tests. `npm run repairs` runs them all. */
import { afterAll, describe, expect, test } from "vitest";
import type { Database } from "../../support/harness/database.ts";
import { Checker, loadCases } from "../../tools/repairs/checker.ts";
import type { Shape } from "../../tools/repairs/shape.ts";

const SEED = 1;
const CASE_TIMEOUT_MS = 900_000;
const ALL = await loadCases();

/** By default the seed draws the dataservice, unless a case needs the pair. */
export function testCases(
  database: Database,
  names: readonly string[],
  shape: Partial<Shape> = { isPair: false },
): void {
  const { engine, title } = database;
  describe(`${title}: following the remedies that \`ls\` prints repairs the fault`, () => {
    const checker = new Checker(database, SEED, shape);

    afterAll(async () => {
      expect(await checker.end()).toEqual([]);
    });

    test.for(names)("%s", { timeout: CASE_TIMEOUT_MS }, async (name) => {
      // This throws, and so skips the test, if the server is not installed.
      database.prepare();
      const chosen = ALL.find((each) => each.name === name && each.engines.includes(engine));
      if (!chosen) throw new Error(`test/tools/repairs/cases/ has no case ${name} for ${title}`);
      const { failure, transcript } = await checker.run(chosen);
      if (failure !== null) console.error(transcript);
      expect(failure).toBeNull();
    });
  });
}
