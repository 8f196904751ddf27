/** A quarter of the thousand seeds: a file of its own, so that the quarters run side by side. */
import { expect, test } from "vitest";
import { faultsOf } from "./sound.ts";

test("seeds 751 to 1000 violate no invariant, and each run is deterministic", { timeout: 0 }, () => {
  expect(faultsOf(751, 1_000)).toEqual([]);
});
