/** The seeds of the gate. */
import { expect, test } from "vitest";
import { faultsOf } from "./sound.ts";

test("seeds 51 to 250 hold every rule, and each is one and the same story twice", { timeout: 0 }, () => {
  expect(faultsOf(51, 250)).toEqual([]);
});
