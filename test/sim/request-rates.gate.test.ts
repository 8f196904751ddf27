/** No state that can last for hours uses up the day of Cloudflare's free plan. Spec: POLL-7 */
import { expect, test } from "vitest";
import { REAL_MACHINES, type Machines } from "./simulator/machines.ts";
import { buildLastingState, STATES } from "./simulator/request-rates.ts";
import { runSeed } from "./simulator/run.ts";
import { violationsIn } from "./violations.ts";

test.each(Object.keys(STATES))("the free plan is enough while %s", { timeout: 0 }, (what) => {
  expect(violationsIn(buildLastingState(what), [1])).toEqual([]);
});

test("the checker finds a coordinator that forgets how often its hosts have polled", { timeout: 0 }, () => {
  const { cluster } = REAL_MACHINES;
  const step: Machines["cluster"]["step"] = (state, event) => {
    const { extraPolls: _, ...live } = state.live;
    return cluster.step({ ...state, live }, event);
  };
  const machines = { ...REAL_MACHINES, cluster: { ...cluster, step } };
  const scenario = buildLastingState("a member catches up in a recovery");
  expect(runSeed(1, { machines, scenario }).violation?.rule).toBe("requests");
});
