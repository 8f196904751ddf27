/** A quarter of the thousand seeds: a file of its own, so that the quarters run side by side. */
import { expect, test } from "vitest";
import { faultsOf } from "./sound.ts";

test("seeds 751 to 1000 hold every rule, and each is one and the same story twice", { timeout: 0 }, () => {
  expect(faultsOf(751, 1_000)).toEqual([]);
});
