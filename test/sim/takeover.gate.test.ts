/** The world `takeover` is of use only while its seeds get to the takeover. Spec: FENCE-9 */
import { expect, test } from "vitest";
import { runSeed } from "./simulator/run.ts";
import { WORLDS } from "./simulator/worlds.ts";

/** Each of these once ended with a primary that could not commit, beside a neighbour that could. */
const ONCE_STUCK = [23, 25, 29, 30, 43, 70, 113, 177, 234];

test(
  "another member replaces a primary that is cut off, and commits continue during the partition",
  { timeout: 0 },
  () => {
    const outcomes = ONCE_STUCK.map((seed) => runSeed(seed, { scenario: WORLDS["takeover"] ?? {} }));
    expect(outcomes.flatMap(({ violation }) => violation ?? [])).toEqual([]);
    for (const sign of ['"cause":"cut-off"', "commits flow despite the cut"]) {
      const seen = outcomes.filter(({ trace }) => trace.some((line) => line.includes(sign)));
      expect(seen.length).toBeGreaterThan(outcomes.length / 2);
    }
  },
);
