/** How many failovers there were and how long their steps took, as monitoring shows it. */
import { expect, test } from "vitest";
import { activePrimary } from "#shared/core/cluster/members/datasources.ts";
import type { StepTimes } from "#shared/domain/failover-times.ts";
import { MEDIUM_SETTINGS } from "#shared/domain/timing.ts";
import { ask, type Cluster, epochOf, runningCluster } from "./builders.ts";
import { failing, killServer, live, liveUntil, type Fault, restartCoordinator } from "./living.ts";

function timesOf({ state }: Cluster) {
  return state.durable.failoverTimes;
}

function sumOf({ ending, waiting, electing, promoting }: StepTimes): number {
  return ending + waiting + electing + promoting;
}

/** Lives until somebody reigns in this epoch, and returns the steps of the failover that led there. */
function untilReign(cluster: Cluster, epoch: number, silent: string[] = []): StepTimes {
  liveUntil(cluster, () => epochOf(cluster) === epoch && activePrimary(cluster.state) !== null, { silent });
  const { last, current } = timesOf(cluster);
  if (!last) throw new Error("no failover was completed");
  expect(current).toBeNull();
  return last.stepMs;
}

test("after a server crash, the step durations add up to the time without a primary", () => {
  const cluster = runningCluster();
  live(cluster, 2_000);
  expect(timesOf(cluster)).toMatchObject({ completed: 0, aborted: 0, last: null, current: null });
  const { atMs } = cluster;
  killServer(cluster, "db1");
  const steps = untilReign(cluster, 2);
  expect(steps).toMatchObject({ ending: 0, waiting: 0 });
  expect(steps.promoting).toBeGreaterThan(0);
  expect(sumOf(steps)).toBeGreaterThan(0);
  expect(sumOf(steps)).toBeLessThanOrEqual(cluster.atMs - atMs);
  expect(timesOf(cluster)).toMatchObject({ completed: 1, aborted: 0, totalMs: steps });
});

test("in the timings of a failover from a silent host, the wait for its lease is counted from its last poll", () => {
  const cluster = runningCluster();
  live(cluster, 2_000);
  const { atMs } = cluster;
  const steps = untilReign(cluster, 2, ["db1"]);
  expect(steps.ending).toBeGreaterThan(MEDIUM_SETTINGS.ttlMs);
  expect(sumOf(steps)).toBeLessThanOrEqual(cluster.atMs - atMs + 1_000);
});

test("in the timings of a failover, time spent waiting for an operator is not counted as election time", () => {
  const cluster = runningCluster();
  live(cluster, 2_000);
  ask(cluster, { kind: "set-policy", policy: "manual" });
  live(cluster, 2_000);
  killServer(cluster, "db1");
  live(cluster, 20_000);
  ask(cluster, { kind: "failover", to: null });
  const steps = untilReign(cluster, 2);
  expect(steps.waiting).toBeGreaterThan(19_000);
  expect(steps.electing).toBeLessThan(1_000);
});

test("an election without a candidate is counted as aborted, and the wait that follows is added to the next failover's duration", () => {
  const cluster = runningCluster();
  live(cluster, 2_000);
  killServer(cluster, "db1");
  const faults: Fault = {
    silent: ["db2", "db3", "db4"],
    obey: (_, command) => (command.kind === "start" ? failing(command) : undefined),
  };
  liveUntil(cluster, () => timesOf(cluster).aborted === 1, faults);
  live(cluster, 5_000, faults);
  const steps = untilReign(cluster, 2);
  expect(steps.waiting).toBeGreaterThanOrEqual(5_000);
  expect(timesOf(cluster)).toMatchObject({ completed: 1, aborted: 1 });
});

test("a switch is not counted as a failover, and the totals survive a coordinator restart", () => {
  const cluster = runningCluster();
  live(cluster, 2_000);
  killServer(cluster, "db1");
  untilReign(cluster, 2);
  const before = timesOf(cluster);
  live(cluster, 2_000);
  restartCoordinator(cluster);
  live(cluster, 2_000);
  const target = ["db2", "db3", "db4"].find((member) => member !== activePrimary(cluster.state)) ?? "";
  ask(cluster, { kind: "switch", to: target });
  liveUntil(cluster, () => activePrimary(cluster.state) === target);
  expect(timesOf(cluster)).toEqual(before);
});
