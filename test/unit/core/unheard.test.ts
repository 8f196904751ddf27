/** A coordinator that has heard nobody holds that against nobody. Spec: CALM-1 */
import { expect, test } from "vitest";
import { DEFAULT_SETTINGS } from "#shared/domain/settings.ts";
import { MEDIUM_SETTINGS } from "#shared/domain/timing.ts";
import {
  type Cluster,
  epochOf,
  kindOf,
  phaseOf,
  poll,
  ROUTER,
  runningCluster,
  createdCluster,
  MEMBERS,
  setDurable,
  subjectOf,
  tickOn,
} from "./builders.ts";
import { routeOf } from "./listening.ts";
import { live, liveUntil, restartCoordinator } from "./living.ts";
import { askedToPromise, give, memberPhases } from "./member-events.ts";
import { switchRows } from "./tables/plan-events.ts";

const { silentMs, promoteMs } = MEDIUM_SETTINGS;

function readersOf(cluster: Cluster): string[] {
  return routeOf(cluster, "read-only").targets.map(({ member }) => member);
}

function afterOutage(): Cluster {
  const cluster = runningCluster();
  setDurable(cluster, { settings: { ...MEDIUM_SETTINGS, autoRejoin: true } });
  live(cluster, 2_000);
  tickOn(cluster, 2 * silentMs);
  poll(cluster, "db1");
  return cluster;
}

// Spec: READ-1
test("after a coordinator outage, replicas stay in the read route until they have had time to report", () => {
  const cluster = afterOutage();
  expect(readersOf(cluster)).toEqual(["db2", "db3", "db4"]);
  poll(cluster, "db2", { server: { receiver: { state: "ended", upstream: "db1" } } });
  expect(cluster.state.durable.plan).toBeNull();
  poll(cluster, "db2", { server: { receiver: { state: "streaming", upstream: "db1" } } });
  live(cluster, silentMs + 1_000, { silent: ["db3"] });
  expect(readersOf(cluster)).toEqual(["db2", "db4"]);
});

test("a restarted coordinator sends no routes before the members have polled", () => {
  const cluster = afterOutage();
  restartCoordinator(cluster);
  cluster.atMs = 0;
  expect(poll(cluster, ROUTER).answer).toMatchObject({ reply: { routes: [] } });
});

// Spec: OPEN-8
test("the coordinator does not give up on a promotion while no host polls, or while a replica's promise to the new primary still runs", () => {
  const cluster = switchRows["switch-stopping, promoting"]();
  const holder = subjectOf(cluster);
  poll(cluster, holder);
  tickOn(cluster, 2 * promoteMs);
  poll(cluster, "db4", { promises: [{ holder, epoch: epochOf(cluster), remainingMs: 7_000 }] });
  expect(kindOf(phaseOf(cluster))).toBe("reigning-opening");
  poll(cluster, "db4", { promises: [] });
  expect(kindOf(phaseOf(cluster))).not.toBe("reigning-opening");
});

// Spec: OPEN-8
test("after a coordinator outage, the timeout of a promotion starts afresh if the elected member has not yet received the command", () => {
  const cluster = createdCluster();
  for (const name of MEMBERS) poll(cluster, name);
  expect([kindOf(phaseOf(cluster)), cluster.state.lease]).toEqual(["reigning-opening", null]);
  tickOn(cluster, 2 * promoteMs);
  live(cluster, promoteMs - 2_000, { silent: ["db1"] });
  expect([kindOf(phaseOf(cluster)), epochOf(cluster)]).toEqual(["reigning-opening", 1]);
  live(cluster, 4_000, { silent: ["db1"] });
  expect(epochOf(cluster)).toBe(2);
});

// Spec: SWITCH-6
test.each([
  [10_000, false],
  [16_000, true],
])(
  "if the stopped primary and the target of a switch both go silent, a third member is elected only after a wait (%i ms, elected: %s)",
  (ms, isElected) => {
    const cluster = switchRows["switch-stopping"]();
    setDurable(cluster, { settings: DEFAULT_SETTINGS });
    liveUntil(cluster, () => phaseOf(cluster).kind === "collecting", { silent: ["db3"] });
    const epoch = epochOf(cluster);
    live(cluster, ms, { silent: ["db2", "db3"] });
    expect(epochOf(cluster) > epoch).toBe(isElected);
  },
);

// Spec: ALONE-4
test("a replica's agent gives promises to the primary as soon as the coordinator has replied to it, even before its first command", () => {
  const member = memberPhases.observing();
  member.state = { ...member.state, durable: { ...member.state.durable, place: "here" } };
  expect(give(member, askedToPromise(member, 1)).effects).toContainEqual({ kind: "answer-promise", refusal: null });
});
