/** The seeds of `npm test`. */
import { expect, test } from "vitest";
import { faultsOf } from "./sound.ts";

test("seeds 1 to 50 violate no invariant, and each run is deterministic", { timeout: 0 }, () => {
  expect(faultsOf(1, 50)).toEqual([]);
});
