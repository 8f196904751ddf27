/** Operators who make leases and polls longer and shorter at any moment: nobody writes beside another, and nobody healthy falls. */
import { expect, test } from "vitest";
import { CHANGING_SETTINGS } from "./simulator/changing-settings.ts";
import { runSeed } from "./simulator/run.ts";

const SEEDS = 25;

// Spec: SETTING-2, SETTING-3
test.each(Object.entries(CHANGING_SETTINGS))(
  "%s: changes of settings violate no invariant",
  { timeout: 0 },
  (_, scenario) => {
    const broken: string[] = [];
    let changed = 0;
    for (let seed = 1; seed <= SEEDS; seed += 1) {
      const { trace, violation } = runSeed(seed, { scenario });
      changed += trace.filter((line) => line.includes('"kind":"setting-changed","setting":"ttlMs"')).length;
      if (violation) broken.push(`${seed}: ${violation.rule} ${violation.what}`);
    }
    expect(broken).toEqual([]);
    expect(changed).toBeGreaterThan(2 * SEEDS);
  },
);
