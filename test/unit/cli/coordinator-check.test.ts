/** How `rex coordinator check` judges what no healthy coordinator shows. */
import { expect, test } from "vitest";
import {
  parseCheckStartTime,
  buildCheckDataserviceName,
  type ObservedOpening,
  type TimedPoll,
} from "#shared/domain/coordinator-check.ts";
import {
  checkSettings,
  DEFAULT_SETTINGS,
  findConflicts,
  SETTING_KEYS,
  toSettingName,
} from "#shared/domain/settings.ts";
import type { ScenarioResult } from "../../../cli/check/scenario.ts";
import { evaluateCheck } from "../../../cli/check/verdict.ts";

const opening = (member: string, epoch: number): ObservedOpening => ({ member, epoch, atMs: epoch * 1_000 });
const [FIRST, SECOND] = [opening("db1", 1), opening("db2", 2)];

function lineOf(code: string, played: Partial<ScenarioResult>) {
  const failovers: ScenarioResult["failovers"] = [{ fault: "server-killed", atMs: 1_500, from: FIRST, to: SECOND }];
  const good = {
    polls: [],
    openings: [FIRST, SECOND],
    violations: new Set<string>(),
    stream: null,
    timedOutStep: null,
  };
  return evaluateCheck({ ...good, failovers, ...played }, DEFAULT_SETTINGS).find((line) => line.code === code);
}

function pollsOf(...groups: [count: number, tookMs: number][]): TimedPoll[] {
  const poll = { member: "db1", isFirst: false, sentMs: 0, leaseEpoch: null, failure: null };
  return groups.flatMap(([count, tookMs]) => Array.from({ length: count }, () => ({ ...poll, tookMs })));
}

test.each<[string, Partial<ScenarioResult>]>([
  ["at the same time", { violations: new Set(["db1 and db2 held leases at the same time"]) }],
  ["an epoch did not grow", { openings: [FIRST, opening("db2", 1)] }],
  ["not exactly one successor", { openings: [FIRST, SECOND, opening("db3", 3)] }],
  ["no member succeeded", { timedOutStep: "no member succeeded db2 within 35.5 s" }],
])("the coordinator check reports a faulty trial failover with '%s'", (detail, played) => {
  expect(lineOf("succession", {})?.verdict).toBe("ok");
  expect(lineOf("succession", played)).toMatchObject({ verdict: "failed", detail: expect.stringContaining(detail) });
});

test.each([
  ["ok", pollsOf([100, 300])],
  ["warning", pollsOf([100, 301])],
  ["warning", pollsOf([95, 10], [5, 501])],
  ["failed", pollsOf([94, 10], [6, 501])],
])("the coordinator check gives the verdict '%s' for a given set of measured poll latencies", (verdict, polls) => {
  expect(lineOf("poll", { polls })?.verdict).toBe(verdict);
});

test("the remedy for slow polls is a named timing if one fits, and otherwise a consistent set of settings", () => {
  expect(lineOf("poll", { polls: pollsOf([20, 550]) })?.remedy).toContain("`rex set timing distant`");
  const remedy = lineOf("poll", { polls: pollsOf([20, 1_700]) })?.remedy;
  const named = SETTING_KEYS.flatMap((key) => {
    const value = new RegExp(` ${toSettingName(key)} (\\d+)`).exec(remedy ?? "")?.[1];
    return value === undefined ? [] : [[key, Number(value)] as const];
  });
  const settings = { ...DEFAULT_SETTINGS, ...Object.fromEntries(named) };
  expect(settings.pollTimeoutMs).toBe(3_000);
  expect([...checkSettings(settings), ...findConflicts(settings)]).toEqual([]);
});

test("the name of the coordinator check's temporary dataservice encodes the check's start time, and other names yield no time", () => {
  expect(parseCheckStartTime(buildCheckDataserviceName(1_800_000_000_000, "3fa2"))).toBe(1_800_000_000_000);
  expect(["alpha", "rex-check", "rex-check-2026"].map(parseCheckStartTime)).toEqual([
    Number.NaN,
    Number.NaN,
    Number.NaN,
  ]);
});
