import { expect, test } from "vitest";
import type { Check } from "./check.ts";
import { FAULTS } from "./faults.ts";
import { ACT_EPISODES, CALM_EPISODES, DATA_EPISODES, EPISODES, MAX_BRIEF_MS, planOf, SITE_EPISODES } from "./plan.ts";
import { patched, PLANTED, PLANTED_SEED } from "./planted.ts";

function firstRound(seed: number) {
  const plan = planOf(seed);
  return Array.from(
    { length: 5 * (EPISODES.length - DATA_EPISODES.length - ACT_EPISODES.length - CALM_EPISODES.length) },
    () => plan.next().value,
  );
}

test("a seed decides the plan, whose first round has every episode and every fault", () => {
  const round = firstRound(7);
  expect(round).toEqual(firstRound(7));
  expect(round).not.toEqual(firstRound(8));
  const names = round.map(({ name }) => name);
  expect(new Set(names)).toEqual(new Set(EPISODES));
  expect(
    names
      .filter((_, index) => [1, 3].includes(index % 5))
      .slice(0, ACT_EPISODES.length)
      .toSorted(),
  ).toEqual(ACT_EPISODES.toSorted());
  const ofSites = planOf(7, undefined, true);
  round.push(...SITE_EPISODES.map(() => ofSites.next().value));
  expect(new Set(round.flatMap(({ steps }) => steps.map(({ fault }) => fault)))).toEqual(new Set(Object.keys(FAULTS)));
});

test.each(Object.keys(PLANTED) as Check[])("the fault for %s can be planted, and its episode lasts", (check) => {
  expect(() => patched(check)).not.toThrow();
  const { steps, disturbance } = planOf(PLANTED_SEED, PLANTED[check].only).next().value;
  const [step] = steps;
  expect(step ? step.mustWork || step.lastsMs > MAX_BRIEF_MS : disturbance!.share > 0.5).toBe(true);
});
