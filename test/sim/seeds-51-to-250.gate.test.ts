/** The seeds of the gate. */
import { expect, test } from "vitest";
import { faultsOf } from "./sound.ts";

test("seeds 51 to 250 violate no invariant, and each run is deterministic", { timeout: 0 }, () => {
  expect(faultsOf(51, 250)).toEqual([]);
});
