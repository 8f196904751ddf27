import { expect, test } from "vitest";
import type { Check } from "./check.ts";
import { FAULTS } from "./faults.ts";
import { EPISODES, MAX_BRIEF_MS, planOf, SITE_EPISODES } from "./plan.ts";
import { patched, PLANTED, PLANTED_SEED } from "./planted.ts";

function firstRound(seed: number) {
  const plan = planOf(seed);
  return EPISODES.map(() => plan.next().value);
}

test("a seed decides the plan, whose first round has every episode and every fault", () => {
  const round = firstRound(7);
  expect(round).toEqual(firstRound(7));
  expect(round).not.toEqual(firstRound(8));
  expect(round.map(({ name }) => name).toSorted()).toEqual(EPISODES.toSorted());
  const ofSites = planOf(7, undefined, true);
  round.push(...SITE_EPISODES.map(() => ofSites.next().value));
  expect(new Set(round.flatMap(({ steps }) => steps.map(({ fault }) => fault)))).toEqual(new Set(Object.keys(FAULTS)));
});

test.each(Object.keys(PLANTED) as Check[])("the fault for %s can be planted, and its episode lasts", (check) => {
  expect(() => patched(check)).not.toThrow();
  expect(planOf(PLANTED_SEED, PLANTED[check].only).next().value.steps[0]?.lastsMs).toBeGreaterThan(MAX_BRIEF_MS);
});
