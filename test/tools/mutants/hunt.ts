/**
 * Runs inside the copy with the fault in it: looks for the first seed that a checker stops at. Prints one line of JSON.
 *
 *   node test/tools/mutants/hunt.ts --seeds N --other-seeds M [--first WORLD]
 */
import { parseArgs } from "node:util";
import { runSeed } from "../../sim/simulator/run.ts";
import { OWN_WORLD, WORLDS } from "../../sim/simulator/worlds.ts";

export interface Catch {
  world: string;
  seed: number;
  rule: string;
  what: string;
  /** How many seeds were run, this one included. */
  tried: number;
}

const { values } = parseArgs({
  options: {
    seeds: { type: "string", default: "400" },
    "other-seeds": { type: "string", default: "100" },
    first: { type: "string", default: OWN_WORLD },
  },
});

console.log(JSON.stringify(hunt(Number(values.seeds), Number(values["other-seeds"]))));

function hunt(seeds: number, otherSeeds: number): Catch | null {
  let tried = 0;
  const worlds = Object.entries(WORLDS).toSorted(([a], [b]) => Number(b === values.first) - Number(a === values.first));
  for (const [world, scenario] of worlds) {
    const last = world === OWN_WORLD || world === values.first ? seeds : otherSeeds;
    for (let seed = 1; seed <= last; seed += 1) {
      tried += 1;
      const { violation } = runSeed(seed, { scenario });
      if (violation) return { world, seed, rule: violation.rule, what: violation.what, tried };
    }
  }
  return null;
}
