/**
 * Faults of the recommended pair, and the check that the coordinator's words about them come true: whom `why` expects
 * to take over, and for how long `ls` says that it waits. Spec: STATE-7, PROBLEM-7
 */
import { activePrimary } from "#shared/core/cluster/members/datasources.ts";
import { computeOutlook } from "#shared/core/cluster/problems/outlook.ts";
import { successionProblem } from "#shared/core/cluster/problems/succession.ts";
import { buildLastingState } from "./request-rates.ts";
import type { Scenario } from "./scenario.ts";
import type { Script } from "./script.ts";

const OBSERVED_MS = 300_000;
const LOOK_EVERY_MS = 500;

/** What is wrong already when the forecast is made. */
export const CONDITIONS: Record<string, (script: Script) => void> = {
  "all is well": () => {},
  "the replica's host is lost": (script) => script.host("db2").powerOff(Infinity),
  "the replica is shunned": (script) => script.coordinator.command({ kind: "datasource-shun", member: "db2" }),
  "the policy is MANUAL": (script) => script.coordinator.command({ kind: "set-policy", policy: "manual" }),
};

export const FAULTS: Record<string, (script: Script) => void> = {
  "the primary's server crashes": (script) => script.host("db1").server.kill(),
  "the primary's host is lost": (script) => script.host("db1").powerOff(Infinity),
  "the primary's host is lost, and the replica's reboots": (script) => {
    script.host("db1").powerOff(Infinity);
    script.host("db2").powerOff(Infinity);
    script.wait(5_000);
    script.host("db2").powerOn();
  },
  "the primary's host is lost while the coordinator is away": (script) => {
    script.block(["db1", "db2", "router1", "router2"], ["coordinator"]);
    script.wait(60_000);
    script.host("db1").powerOff(Infinity);
    script.heal();
  },
};

export function buildForecastScenario(condition: string, fault: string): Partial<Scenario> {
  return {
    ...buildLastingState(""),
    script: (script) => {
      CONDITIONS[condition]?.(script);
      script.wait(60_000);
      const before = script.coordinator.stateNow;
      const successor = before && computeOutlook(before, []).successor;
      FAULTS[fault]?.(script);
      checkWaits(script);
      const after = script.coordinator.stateNow;
      const primary = after && activePrimary(after);
      const actual = primary === "db1" ? null : primary;
      if (actual !== successor)
        script.ports.checkers.fail("invariant", `why has expected ${successor} to take over, but ${actual} did`);
    },
  };
}

/** Fails the run if a wait outlasts its announced end, or if one without an end names nothing to do. */
function checkWaits(script: Script): void {
  const { world, checkers } = script.ports;
  let announced = { what: "", endMs: Infinity };
  for (let waitedMs = 0; waitedMs < OBSERVED_MS && checkers.violation === null; waitedMs += LOOK_EVERY_MS) {
    script.wait(LOOK_EVERY_MS);
    const state = script.coordinator.stateNow;
    const problem = state && successionProblem(state);
    const { waitingFor = "", waitLeftMs = null } = problem?.facts ?? {};
    const what = `${state?.durable.epoch} ${String(waitingFor)}`;
    const endMs = typeof waitLeftMs === "number" ? world.nowMs + waitLeftMs : Infinity;
    if (what !== announced.what || endMs === Infinity) announced = { what, endMs };
    if (!problem) continue;
    // The coordinator learns of the end with the next poll.
    if (world.nowMs > announced.endMs + state.durable.settings.pollMs)
      checkers.fail("invariant", `this wait is over its announced time: ${problem.detail}`);
    if (endMs === Infinity && problem.commands.length === 0 && problem.remedy === "")
      checkers.fail("invariant", `there is no deadline and no remedy: ${problem.detail}`);
  }
}
