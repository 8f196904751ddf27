import { expect, test } from "vitest";
import type { Check } from "./check.ts";
import { FAULTS } from "./faults.ts";
import { type Episode, listEpisodes, MAX_BRIEF_MS, planOf, type Shape } from "./plan.ts";
import { patched, PLANTED, PLANTED_SEED } from "./planted.ts";

function firstRound(seed: number, shape: Shape): Episode[] {
  const plan = planOf(seed, shape);
  return Array.from(
    { length: (shape === "sites" ? 1 : 5) * listEpisodes(shape).faults.length },
    () => plan.next().value,
  );
}

test.each(["pair", "three"] as const)(
  "the same seed gives the same chaos plan for the cluster shape %s, and the plan's first round includes every fault sequence",
  (shape) => {
    const round = firstRound(7, shape);
    expect(round).toEqual(firstRound(7, shape));
    expect(round).not.toEqual(firstRound(8, shape));
    const [names, episodes] = [round.map(({ name }) => name), listEpisodes(shape)];
    expect(new Set(names)).toEqual(new Set(Object.values(episodes).flat()));
    expect(
      names
        .filter((_, index) => [1, 3].includes(index % 5))
        .slice(0, episodes.acts.length)
        .toSorted(),
    ).toEqual(episodes.acts.toSorted());
  },
);

test("every kind of fault occurs in the first round of some chaos plan", () => {
  const steps = (["pair", "three", "sites"] as const)
    .flatMap((shape) => firstRound(7, shape))
    .flatMap((each) => each.steps);
  expect(new Set(steps.map(({ fault }) => fault))).toEqual(new Set(Object.keys(FAULTS)));
});

test.each(Object.keys(PLANTED) as Check[])(
  "the deliberate bug for the chaos check %s still applies to the source code, and its run injects a fault long enough to expose it",
  (check) => {
    expect(() => patched(check)).not.toThrow();
    const { members, only } = PLANTED[check];
    const { steps, disturbance } = planOf(PLANTED_SEED, members === "2" ? "pair" : "three", only).next().value;
    const [step] = steps;
    expect(step ? step.mustWork || step.lastsMs > MAX_BRIEF_MS : disturbance!.share > 0.5).toBe(true);
  },
);
