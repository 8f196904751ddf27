/** Declares a test for each check of the models, within the small or the large bounds. */
import { afterAll, beforeAll, describe, expect, test } from "vitest";
import { formatOutcome, formatSteps, listChecks, listSearches } from "./checks.ts";
import type { Search } from "./searches.ts";
import { MODELS, readModel } from "./source.ts";
import { compile, listMissingPrograms, type Verifier } from "./spin.ts";

const TIMEOUT_MS = 900_000;

export function describeModels(size: Search["size"]): void {
  const isMissing = listMissingPrograms().length > 0;
  // Some models have only small bounds, and vitest fails a group without tests.
  const names = MODELS.filter((name) => listSearches(readModel(name), size).length > 0);
  describe.skipIf(isMissing).for(names)("%s.pml (skipped where spin or gcc is not installed)", (name) => {
    const model = readModel(name);
    let verifier: Verifier;
    beforeAll(async () => {
      verifier = await compile(model);
    }, TIMEOUT_MS);
    afterAll(() => verifier.close());

    for (const check of listSearches(model, size).flatMap((search) => listChecks(model, search))) {
      test(`${check.search.about}: ${check.title}`, { timeout: TIMEOUT_MS }, async ({ signal }) => {
        const outcome = await verifier.search(check.values, { signal });
        // A failure prints the outcome with its steps.
        const unexpected = outcome.kind === check.expected ? [] : [formatOutcome(outcome), ...formatSteps(outcome)];
        expect(unexpected).toEqual([]);
      });
    }
  });
}
