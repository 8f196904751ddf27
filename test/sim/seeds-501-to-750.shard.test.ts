/** A quarter of the thousand seeds: a file of its own, so that the quarters run side by side. */
import { expect, test } from "vitest";
import { faultsOf } from "./sound.ts";

test("seeds 501 to 750 violate no invariant, and each run is deterministic", { timeout: 0 }, () => {
  expect(faultsOf(501, 750)).toEqual([]);
});
