/** The worlds of disturbances hold (`worlds.gate.test.ts`). Here their checker must see harm where there is some. Spec: CALM-1 */
import { expect, test } from "vitest";
import { MEDIUM_SETTINGS } from "#shared/domain/timing.ts";
import { REAL_MACHINES, type Machines } from "./simulator/machines.ts";
import { WORLDS } from "./simulator/worlds.ts";
import { firstBroken } from "./sound.ts";

const SEEDS = { from: 1, seeds: 10 };

test(
  "the simulator reports harm to clients if a temporary disturbance lasts longer than the timing `medium` tolerates",
  { timeout: 0 },
  () => {
    const scenario = { course: "disturbances", settings: MEDIUM_SETTINGS, maxDisturbanceMs: 10_000 } as const;
    expect(firstBroken(SEEDS, { scenario })?.rule).toBe("G8");
  },
);

// Spec: ALONE-8
test(
  "the simulator reports harm to clients in a long coordinator outage if the replicas' promises to the primary are altered to stay short",
  { timeout: 0 },
  () => {
    const { member } = REAL_MACHINES;
    const step: Machines["member"]["step"] = (state, event) =>
      member.step(state, event.kind === "promised" ? { ...event, extraMs: 0 } : event);
    const machines = { ...REAL_MACHINES, member: { ...member, step } };
    expect(firstBroken(SEEDS, { machines, scenario: { course: "long-outages" } })?.rule).toBe("G8");
  },
);

test(
  "the simulator finds a split brain if a primary is altered to keep writing on promises that it has already given up",
  { timeout: 0 },
  () => {
    const { member } = REAL_MACHINES;
    const step: Machines["member"]["step"] = (state, event) => {
      const next = member.step(state, event);
      const live = { ...next.state.live, promised: state.live.promised };
      return event.kind === "replied" ? { ...next, state: { ...next.state, live } } : next;
    };
    const machines = { ...REAL_MACHINES, member: { ...member, step } };
    expect(firstBroken({ from: 1, seeds: 40 }, { machines, scenario: WORLDS["long-promises"] ?? {} })?.rule).toBe("G1");
  },
);
