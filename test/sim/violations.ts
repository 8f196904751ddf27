import { runSeed } from "./simulator/run.ts";
import type { Scenario } from "./simulator/scenario.ts";

/** The seeds that break a rule in this world, each with its rule. */
export function violationsIn(scenario: Partial<Scenario>, seeds: number[]) {
  return [...new Set(seeds)].flatMap((seed) => {
    const { violation } = runSeed(seed, { scenario });
    return violation ? [[seed, violation.rule, violation.what]] : [];
  });
}
