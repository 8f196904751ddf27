/** A quarter of the thousand seeds: a file of its own, so that the quarters run side by side. */
import { expect, test } from "vitest";
import { faultsOf } from "./sound.ts";

test("seeds 501 to 750 hold every rule, and each is one and the same story twice", { timeout: 0 }, () => {
  expect(faultsOf(501, 750)).toEqual([]);
});
