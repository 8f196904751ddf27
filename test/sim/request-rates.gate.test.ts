/** No state that can last for hours uses up the day of Cloudflare's free plan. Spec: POLL-7 */
import { expect, test } from "vitest";
import { REAL_MACHINES, type Machines } from "./simulator/machines.ts";
import { buildLastingState, STATES } from "./simulator/request-rates.ts";
import { runSeed } from "./simulator/run.ts";
import { FAIR_WEATHER } from "./simulator/network.ts";
import type { Script } from "./simulator/script.ts";
import { violationsIn } from "./violations.ts";

test.each(Object.keys(STATES))("requests stay within Cloudflare's free plan while %s", { timeout: 0 }, (what) => {
  expect(violationsIn(buildLastingState(what), [1])).toEqual([]);
});

test(
  "the simulator reports too many requests if the coordinator is altered to lose its count of each host's extra polls",
  { timeout: 0 },
  () => {
    const { cluster } = REAL_MACHINES;
    const step: Machines["cluster"]["step"] = (state, event) => {
      const { extraPolls: _, ...live } = state.live;
      return cluster.step({ ...state, live }, event);
    };
    const machines = { ...REAL_MACHINES, cluster: { ...cluster, step } };
    const scenario = buildLastingState("a member catches up in a recovery");
    expect(runSeed(1, { machines, scenario }).violation?.rule).toBe("requests");
  },
);

test("while a distant member catches up in a recovery, the request rate fits Cloudflare's free plan", () => {
  const counts: number[] = [];
  const script = (each: Script): void => {
    STATES["a member catches up in a recovery"]?.(each);
    counts.push(each.coordinator.requests);
    each.wait(60_000);
    counts.push(each.coordinator.requests);
  };
  const weather = { ...FAIR_WEATHER, minMs: 50, maxMs: 60 };
  expect(violationsIn({ ...buildLastingState(""), weather, script }, [1])).toEqual([]);
  expect(((counts[1] ?? Infinity) - (counts[0] ?? 0)) * 24 * 60).toBeLessThan(100_000);
});
