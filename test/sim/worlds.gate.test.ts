/** In the worlds that have a name the whole machines hold: a fault that is caught there is caught for itself. */
import { expect, test } from "vitest";
import { WORLDS } from "./simulator/worlds.ts";
import { violationsIn } from "./violations.ts";

/** worlds-further.shard.test.ts has more. */
const SEEDS = [1, 2, 3, 4];
/** Once broken in these worlds. */
const BROKEN: Record<string, number[]> = {
  "as-the-seed-says": [217447, 300292, 1004617, 1032549],
  "synchronous-two": [1, 52, 93],
  standby: [190, 206],
  switches: [42],
  disturbances: [155, 158, 2425],
  "disturbed-coordinator": [20, 35, 53, 93, 137, 3704],
  sites: [3669],
  mariadb: [44002003],
  mysql: [4961],
  "reset-settings": [171],
};

test.each(Object.entries(WORLDS))("the scenario %s violates no invariant", { timeout: 0 }, (world, scenario) => {
  expect(violationsIn(scenario, [...SEEDS, ...(BROKEN[world] ?? [])])).toEqual([]);
});
