/** The seeds of the named worlds for which the gate has no time. */
import { expect, test } from "vitest";
import { WORLDS } from "./simulator/worlds.ts";
import { violationsIn } from "./violations.ts";

const SEEDS = [5, 6, 7, 8, 9, 10, 11, 12];

test.each(Object.entries(WORLDS))("the scenario %s violates no invariant", { timeout: 0 }, (_, scenario) => {
  expect(violationsIn(scenario, SEEDS)).toEqual([]);
});
