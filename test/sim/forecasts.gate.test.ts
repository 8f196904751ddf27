/** What `why` forecasts comes true, and no wait outlasts the time that `ls` gives for it. Spec: STATE-7, PROBLEM-7 */
import { expect, test } from "vitest";
import { buildForecastScenario, CONDITIONS, FAULTS } from "./simulator/forecasts.ts";
import { violationsIn } from "./violations.ts";

const CASES = Object.keys(CONDITIONS).flatMap((condition) => Object.keys(FAULTS).map((fault) => [condition, fault]));

test.each(CASES)(
  "the failover forecast is right for the condition '%s' and the fault '%s'",
  { timeout: 0 },
  (condition, fault) => {
    const scenario = buildForecastScenario(condition, fault);
    expect(violationsIn(scenario, [1])).toEqual([]);
    expect(violationsIn({ ...scenario, durability: "async" }, [2])).toEqual([]);
  },
);
