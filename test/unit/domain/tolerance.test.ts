/** Which timing is advised, and what `set timing` changes. Spec: SETTING-5, SETTING-6 */
import { expect, test } from "vitest";
import { DEFAULT_SETTINGS } from "#shared/domain/settings.ts";
import { computeTimingChange, MEDIUM_SETTINGS, TIMINGS } from "#shared/domain/timing.ts";
import { DAY_MS, type HostSilences, evaluateTolerance } from "#shared/domain/tolerance.ts";

function member(days: number, ms: number): HostSilences {
  return { host: "db2", isMember: true, observedMs: days * DAY_MS, silences: ms > 0 ? [{ ms, endedWallMs: 0 }] : [] };
}

test.each([
  ["default", "async", 1, 0, "default", []],
  ["default", "async", 8, 0, "medium", ["medium"]],
  ["default", "sync", 8, 0, "default", []],
  ["default", "async", 8, 4_000, "default", []],
  ["default", "async", 1, 9_500, "distant", ["distant"]],
  ["default", "async", 8, 20_000, null, []],
  ["medium", "async", 0, 0, "default", ["default"]],
  ["medium", "async", 8, 0, "medium", ["default"]],
  ["fast", "sync", 1, 3_000, "default", ["default"]],
] as const)(
  "with timing %s, durability %s and %i days in which no host was silent for more than %i ms, the fastest suitable timing is %s",
  (timing, durability, days, ms, affordable, offered) => {
    const router = { ...member(0, 25_000), host: "app1", isMember: false };
    const commands = offered.map((name) => `set timing ${name}`);
    expect(evaluateTolerance(TIMINGS[timing], durability, [member(days, ms), router])).toMatchObject({
      affordable,
      commands,
    });
  },
);

test("the advice to use longer timeouts says which host was silent, when and for how long, and how long a failover would then wait", () => {
  expect(evaluateTolerance(TIMINGS.medium, "async", [member(12, 4_200)])).toMatchObject({
    detail:
      "The timing is medium: it tolerates a silence of 1.3 s. In the last 12 days, restarts and outages aside, the longest was 4.2 s, of db2 at 1970-01-01 00:00:00 UTC: 2.9 s too long.",
    remedy:
      "These hosts need a more tolerant timing. `set timing default` tolerates 10 s, and waits up to 14 s for a lost host.",
  });
});

test("`set timing default` raises a dataservice's old default timeouts to the current ones, and keeps a longer promote_ms", () => {
  expect({ ...MEDIUM_SETTINGS, ...computeTimingChange("default", MEDIUM_SETTINGS) }).toEqual(DEFAULT_SETTINGS);
  expect(computeTimingChange("default", { ...MEDIUM_SETTINGS, promoteMs: 60_000 })).not.toHaveProperty("promoteMs");
  expect(computeTimingChange("medium", MEDIUM_SETTINGS)).toEqual(TIMINGS.medium);
});
