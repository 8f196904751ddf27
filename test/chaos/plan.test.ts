import { expect, test } from "vitest";
import type { Check } from "./check.ts";
import { FAULTS } from "./faults.ts";
import { ACT_EPISODES, DATA_EPISODES, EPISODES, MAX_BRIEF_MS, planOf, SITE_EPISODES } from "./plan.ts";
import { patched, PLANTED, PLANTED_SEED } from "./planted.ts";

function firstRound(seed: number) {
  const plan = planOf(seed);
  return Array.from(
    { length: 4 * (EPISODES.length - DATA_EPISODES.length - ACT_EPISODES.length) },
    () => plan.next().value,
  );
}

test("a seed decides the plan, whose first round has every episode and every fault", () => {
  const round = firstRound(7);
  expect(round).toEqual(firstRound(7));
  expect(round).not.toEqual(firstRound(8));
  const names = round.map(({ name }) => name);
  expect(new Set(names)).toEqual(new Set(EPISODES));
  expect(names.filter((_, index) => index % 2 === 1 && index < 2 * ACT_EPISODES.length).toSorted()).toEqual(
    ACT_EPISODES.toSorted(),
  );
  const ofSites = planOf(7, undefined, true);
  round.push(...SITE_EPISODES.map(() => ofSites.next().value));
  expect(new Set(round.flatMap(({ steps }) => steps.map(({ fault }) => fault)))).toEqual(new Set(Object.keys(FAULTS)));
});

test.each(Object.keys(PLANTED) as Check[])("the fault for %s can be planted, and its episode lasts", (check) => {
  expect(() => patched(check)).not.toThrow();
  const step = planOf(PLANTED_SEED, PLANTED[check].only).next().value.steps[0]!;
  expect(step.mustWork || step.lastsMs > MAX_BRIEF_MS).toBe(true);
});
