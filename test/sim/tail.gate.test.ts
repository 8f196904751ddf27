/** Primaries that die with much that they have sent to nobody, under agents that live. */
import { beforeAll, describe, expect, test } from "vitest";
import { MEDIUM_SETTINGS } from "#shared/domain/timing.ts";
import { FAIR_WEATHER } from "./simulator/network.ts";
import { runSeed, type Outcome } from "./simulator/run.ts";
import type { Scenario } from "./simulator/scenario.ts";

const SEEDS = 40;
const CRASHES: Partial<Scenario> = {
  primaryServes: true,
  durability: "async",
  reignStays: null,
  isUntimely: false,
  weather: FAIR_WEATHER,
  chaosFromMs: 4_000,
  chaosUntilMs: 30_000,
  faultEveryMs: 6_000,
  faults: ["server-crash"],
  taskFailureP: 0,
  crashAtEffectP: 0,
  coordinatorCrashP: 0,
  streamsTakeMs: 300,
  readsTails: true,
};

function outcomesOf(scenario: Partial<Scenario>): Outcome[] {
  return Array.from({ length: SEEDS }, (_, index) => runSeed(index + 1, { scenario: { ...CRASHES, ...scenario } }));
}

function told(outcomes: Outcome[], text: string): number {
  return outcomes.reduce((sum, { trace }) => sum + trace.filter((line) => line.includes(text)).length, 0);
}

/** In how many runs something was lost: how much depends on who was the last, and how far behind. */
function losing(outcomes: Outcome[]): number {
  return outcomes.filter(({ lost }) => lost > 0).length;
}

describe("primaries that crash with log that no replica has received", () => {
  let salvaging: Outcome[];
  let unreadable: Outcome[];
  let without: Outcome[];
  beforeAll(() => {
    salvaging = outcomesOf({});
    unreadable = outcomesOf({ readsTails: false });
    without = outcomesOf({ settings: { ...MEDIUM_SETTINGS, salvageMs: 0 } });
  }, 0);

  test("violate no invariant", () => {
    const violations = [...salvaging, ...unreadable, ...without].flatMap(({ seed, violation }) =>
      violation ? [[seed, violation]] : [],
    );
    expect(violations).toEqual([]);
  });

  // Spec: CHOOSE-10, CHOOSE-13
  test("lose no commit, whether or not the agent can read that log from the disk", () => {
    expect(told(salvaging, '"kind":"tail-salvaged"')).toBeGreaterThan(20);
    expect([losing(salvaging), losing(unreadable)]).toEqual([0, 0]);
  });

  test("lose commits if fetching that log is turned off (salvage_ms 0), and the possible loss is reported", () => {
    expect(losing(without)).toBeGreaterThan(20);
    const untold = without.filter(
      ({ trace, lost }) => lost > 0 && !trace.some((line) => line.includes("possible-loss")),
    );
    expect(untold.map(({ seed, lost }) => [seed, lost])).toEqual([]);
  });
});
