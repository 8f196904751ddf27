/** Settings that contradict each other are named, with what would do instead. */
import { describe, expect, test } from "vitest";
import { checkSettings, DEFAULT_SETTINGS, expiryWaitMs, type Settings } from "#shared/domain/settings.ts";
import { fc } from "../../tools/fuzz/property.ts";

function problemsOf(patch: Partial<Settings>): string[] {
  return checkSettings({ ...DEFAULT_SETTINGS, ...patch }).map(({ key }) => key);
}

// Spec: LEASE-9
describe("settings", () => {
  test("are valid by default", () => {
    expect(checkSettings(DEFAULT_SETTINGS)).toEqual([]);
  });

  test.each(Object.keys(DEFAULT_SETTINGS) as (keyof Settings)[])("%s is a whole number, 0 or more", (key) => {
    for (const value of [-1, 0.5, Number.NaN, Number.POSITIVE_INFINITY])
      expect(problemsOf({ [key]: value })).toContain(key);
  });

  test("pollInOperationMs is at least 10", () => {
    expect(problemsOf({ pollInOperationMs: 9 })).toEqual(["pollInOperationMs"]);
    expect(problemsOf({ pollInOperationMs: 10 })).toEqual([]);
  });

  test("pollMs is at least pollInOperationMs", () => {
    expect(problemsOf({ pollMs: 60, pollInOperationMs: 70 })).toEqual(["pollMs"]);
  });

  test("a lease must be long enough to survive one lost renewal", () => {
    expect(problemsOf({ ttlMs: 3_000 })).toEqual(["ttlMs"]);
    expect(problemsOf({ ttlMs: 3_001 })).toEqual([]);
  });

  test("a lease above the maximum length is refused, and the remedy names the longest valid lease", () => {
    const [problem] = checkSettings({ ...DEFAULT_SETTINGS, ttlMs: 3_600_000 });
    expect(problem).toMatchObject({ key: "ttlMs", value: 3_600_000 });
    const most = Number(/at most (\d+):/.exec(problem?.remedy ?? "")?.[1]);
    expect(problemsOf({ ttlMs: most })).toEqual([]);
    expect(problemsOf({ ttlMs: most + 1 })).toEqual(["ttlMs"]);
  });

  test("the remedy for a short lease names a valid minimum", async () => {
    await fc.assert(
      fc.property(fc.integer({ min: 50, max: 5_000 }), fc.integer({ min: 50, max: 5_000 }), (pollMs, pollTimeoutMs) => {
        const [problem] = checkSettings({ ...DEFAULT_SETTINGS, ttlMs: 1_000, pollMs, pollTimeoutMs });
        const named = problem ? Number(/more than (\d+)/.exec(problem.remedy)?.[1]) : 1_000;
        expect(problemsOf({ ttlMs: named + 1, pollMs, pollTimeoutMs })).toEqual([]);
      }),
    );
  });
});

describe("the wait for an expired lease", () => {
  // Spec: LEASE-4
  test("is the longest lease plus the longest fence time plus the margin", () => {
    expect(expiryWaitMs({ ttlMs: 5_000, fenceMs: 1_500 }, DEFAULT_SETTINGS)).toBe(14_000);
    expect(expiryWaitMs({ ttlMs: 19_000, fenceMs: 100 }, DEFAULT_SETTINGS)).toBe(21_000);
    expect(expiryWaitMs({ ttlMs: 100, fenceMs: 4_000 }, DEFAULT_SETTINGS)).toBe(16_500);
  });
});
