/** The seeds of `npm test`. */
import { expect, test } from "vitest";
import { faultsOf } from "./sound.ts";

test("seeds 1 to 50 hold every rule, and each is one and the same story twice", { timeout: 0 }, () => {
  expect(faultsOf(1, 50)).toEqual([]);
});
