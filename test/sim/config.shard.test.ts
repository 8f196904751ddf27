/** A step at which nothing ever fails in the simulator is not checked there. Spec: CONFIG-4 */
import { expect, test } from "vitest";
import { runSeed } from "./simulator/run.ts";
import { WORLDS } from "./simulator/worlds.ts";

const MAX_SEEDS = 400;
/** Tried first, to save time: the coordinator restarts while the primary does. */
const RARE_SEED = 195;
const TURN = ["applying", "restarting", "streaming", "verifying"];
const STEPS = ["trying", ...TURN.flatMap((step) => [`${step} of a replica`, `${step} of the primary`])];

test(
  "no invariant is violated when the primary fails or the coordinator restarts at any step of a config change",
  { timeout: 0 },
  () => {
    const missing = new Set(STEPS.flatMap((step) => [`fails at step ${step}`, `restarts at step ${step}`]));
    for (const seed of [RARE_SEED, ...Array.from({ length: MAX_SEEDS }, (_, index) => index + 1)]) {
      if (missing.size === 0) break;
      const { violation, trace } = runSeed(seed, { scenario: WORLDS["config"] ?? {} });
      expect(violation && [seed, violation.what]).toBeNull();
      for (const line of trace) {
        const [, who, where] = /fault the (primary|coordinator).* at (step .*)$/.exec(line) ?? [];
        missing.delete(`${who === "primary" ? "fails" : "restarts"} at ${where}`);
      }
    }
    expect([...missing]).toEqual([]);
  },
);
