/** A quarter of the thousand seeds: a file of its own, so that the quarters run side by side. */
import { expect, test } from "vitest";
import { faultsOf } from "./sound.ts";

test("seeds 251 to 500 violate no invariant, and each run is deterministic", { timeout: 0 }, () => {
  expect(faultsOf(251, 500)).toEqual([]);
});
