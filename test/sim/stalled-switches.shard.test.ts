/** Switches that need several rounds, among faults and other commands. Spec: SWITCH-12 */
import { expect, test } from "vitest";
import { runSeed } from "./simulator/run.ts";
import { WORLDS } from "./simulator/worlds.ts";

const SEEDS = 20;

test("no invariant is violated when stalled transactions hold up a switch", { timeout: 0 }, () => {
  const scenario = { ...WORLDS["commands"], hasStalls: true as const };
  const outcomes = Array.from({ length: SEEDS }, (_, index) => runSeed(index + 1, { scenario }));
  expect(outcomes.flatMap(({ seed, violation }) => (violation ? [[seed, violation.what]] : []))).toEqual([]);
});
