/** What the charts draw. */
import { describe, expect, it } from "vitest";
import type { Sample } from "#shared/protocol/api.ts";
import { logGrowth, findPrimaryChanges } from "../../../worker/web/series.ts";

const sample = (seconds: number, logBytes: number | null, primary: string | null = "db1"): Sample => ({
  wallMs: seconds * 1_000,
  primary,
  logBytes,
  latencyMs: {},
});

describe("the growth of the database log in the status page's chart", () => {
  it("is the amount written between samples, per second", () => {
    expect(logGrowth([sample(0, 100), sample(10, 5_100), sample(12, 5_100)])).toEqual([null, 500, 0]);
  });

  it.each([
    ["without a primary", sample(10, null, null)],
    ["on another primary", sample(10, 900, "db2")],
    ["after a pause", sample(100, 900)],
    ["at the same moment", sample(0, 900)],
  ])("is unknown %s", (_, next) => {
    expect(logGrowth([sample(0, 100), next])).toEqual([null, null]);
  });
});

it("the chart marks a change of primary, but not the return of the same one", () => {
  const primaries = [null, "db1", null, "db1", null, "db2", "db2", "db1"];
  expect(findPrimaryChanges(primaries.map((primary, index) => sample(index, 0, primary)))).toEqual([5_000, 7_000]);
});
