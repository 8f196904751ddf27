/** The forecast's advice. `test/servers/interfaces/meter.shard.test.ts` compares its figures with a count. */
import { expect, it } from "vitest";
import { TIMINGS } from "#shared/domain/timing.ts";
import { forecastUsage } from "#shared/domain/usage.ts";

const FOUR = { agents: 4, heartbeats: 1, hasStandby: false };

it("the usage forecast says that Cloudflare's free plan is enough for four agents with the timing `economy`", () => {
  expect(forecastUsage(TIMINGS.economy, FOUR)).toMatchObject({ plan: "free", commands: [] });
});

it("the usage forecast says how long Cloudflare's free plan lasts with the default timing, and offers `economy`", () => {
  expect(forecastUsage(TIMINGS.default, FOUR)).toMatchObject({
    plan: "paid",
    remedy: expect.stringMatching(/after 7 hours.*`set timing economy`/),
    commands: ["set timing economy"],
  });
});

it.each([
  ["many agents", { ...FOUR, agents: 8 }],
  ["a standby", { ...FOUR, hasStandby: true }],
])(
  "the usage forecast does not offer the timing `economy` where it would not fit Cloudflare's free plan: %s",
  (_, workload) => {
    for (const timing of [TIMINGS.default, TIMINGS.economy])
      expect(forecastUsage(timing, workload)).toMatchObject({ plan: "paid", commands: [] });
  },
);

it("the usage forecast keeps a quarter of Cloudflare's free plan in reserve for failovers and consoles", () => {
  const { plan, freePlanPercent, remedy } = forecastUsage(TIMINGS.economy, { ...FOUR, agents: 6 });
  expect(freePlanPercent).toBeLessThan(100);
  expect({ plan, remedy }).toEqual({ plan: "paid", remedy: expect.stringContaining("leaves too little") });
});

it("the usage forecast counts the frequent polls that a short lease needs, whatever poll_ms says", () => {
  expect(forecastUsage({ ...TIMINGS.fast, pollMs: 300 }, FOUR)).toEqual(forecastUsage(TIMINGS.fast, FOUR));
});
