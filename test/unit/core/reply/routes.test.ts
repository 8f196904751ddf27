/** Where connectors may send readers and writers, and for how long that is proved. */
import { describe, expect, test } from "vitest";
import { MEDIUM_SETTINGS } from "#shared/domain/timing.ts";
import {
  ask,
  endedPatch,
  IN_RECOVERY,
  pass,
  poll,
  releasedPatch,
  ROUTER,
  runningCluster,
  STOPPED,
  type Cluster,
  type PollPatch,
} from "../builders.ts";
import { routeOf } from "../listening.ts";
import { killServer, live, restartCoordinator } from "../living.ts";
import { switchRows } from "../tables/plan-events.ts";

const { silentMs, ttlMs, maxLatencyMs } = MEDIUM_SETTINGS;

function settled(): Cluster {
  const cluster = runningCluster();
  live(cluster, 2_000);
  return cluster;
}

function readersOf(cluster: Cluster): string[] {
  return routeOf(cluster, "read-only").targets.map(({ member }) => member);
}

// Spec: READ-1
describe("readers are routed", () => {
  test("to every replica that is ONLINE, and not to the primary", () => {
    expect(readersOf(settled())).toEqual(["db2", "db3", "db4"]);
  });

  test("to a replica whose server has missed a probe, but not if it stays unresponsive", () => {
    const cluster = settled();
    poll(cluster, "db3", {
      server: { report: { state: "unresponsive" }, receiver: { state: "ended", upstream: "db1" } },
    });
    expect(readersOf(cluster)).toEqual(["db2", "db3", "db4"]);
    live(cluster, 4_000);
    expect(readersOf(cluster)).toEqual(["db2", "db4"]);
  });

  test.each([
    ["whose server is stopped", { server: { report: STOPPED } }],
    ["whose server is writable", { server: { report: { state: "running", inRecovery: false, writable: true } } }],
  ] as [string, PollPatch][])("to no replica %s", (_, patch) => {
    const cluster = settled();
    poll(cluster, "db3", patch);
    expect(readersOf(cluster)).toEqual(["db2", "db4"]);
  });

  test.each([
    ["to a replica whose lag is just within the limit", maxLatencyMs, true],
    ["to no replica whose lag exceeds the limit", maxLatencyMs + 1, false],
    ["to no replica whose lag is unknown", null, false],
  ])("%s, going by the lag that the replica's agent reports while there is no primary", (_, latencyMs, isRead) => {
    const cluster = settled();
    poll(cluster, "db1", releasedPatch(1));
    poll(cluster, "db3", { server: { ...endedPatch("db1").server, latencyMs } });
    expect(cluster.state.durable.phase.kind).toBe("collecting");
    expect(readersOf(cluster).includes("db3")).toBe(isRead);
  });

  test("to no silent replica, under any policy", () => {
    for (const policy of ["automatic", "manual", "maintenance"] as const) {
      const cluster = settled();
      ask(cluster, { kind: "set-policy", policy });
      live(cluster, silentMs + 1_000, { silent: ["db3"] });
      expect([policy, readersOf(cluster)]).toEqual([policy, ["db2", "db4"]]);
    }
  });

  test.each(["datasource-shun", "datasource-fail", "datasource-offline"] as const)(
    "to no replica that an operator has taken out with %s",
    (kind) => {
      const cluster = settled();
      ask(cluster, { kind, member: "db3" });
      expect(readersOf(cluster)).toEqual(["db2", "db4"]);
    },
  );

  test("to the replicas even while there is no primary", () => {
    const cluster = settled();
    ask(cluster, { kind: "set-policy", policy: "manual" });
    killServer(cluster, "db1");
    live(cluster, 2_000);
    expect(cluster.state.durable.phase.kind).toBe("vacant");
    expect(readersOf(cluster)).toEqual(["db2", "db3", "db4"]);
  });

  test("to no replica that is being promoted", () => {
    const cluster = switchRows["switch-stopping, promoting"]();
    expect(readersOf(cluster)).toEqual(["db4"]);
  });
});

// Spec: DOOR-1
describe("writers are routed", () => {
  test("to the primary, for no longer than what is left of its lease", () => {
    const cluster = settled();
    const { validMs, target } = routeOf(cluster, "read-write");
    expect(target?.member).toBe("db1");
    expect(validMs).toBeGreaterThan(0);
    expect(validMs).toBeLessThanOrEqual(ttlMs);
    cluster.atMs += 2_000;
    expect(routeOf(cluster, "read-write").validMs).toBe(validMs - 2_000);
    cluster.atMs += ttlMs;
    poll(cluster, "db2");
    expect(routeOf(cluster, "read-write")).toMatchObject({ target: null, validMs: 0 });
  });

  test("for one lease period at a time in MAINTENANCE, where the lease is unlimited", () => {
    const cluster = settled();
    ask(cluster, { kind: "set-policy", policy: "maintenance" });
    live(cluster, 60_000, { silent: ["db1"] });
    expect(routeOf(cluster, "read-write")).toMatchObject({ target: { member: "db1" }, validMs: ttlMs });
  });

  test("nowhere until the new primary has been promoted", () => {
    const cluster = switchRows["switch-stopping, promoting"]();
    expect(routeOf(cluster, "read-write")).toMatchObject({ target: null, validMs: 0 });
  });
});

// Spec: DOOR-1
describe("a coordinator that has just restarted", () => {
  test("sends no routes before members have polled, so that the earlier routes stay valid until they expire", () => {
    const cluster = settled();
    restartCoordinator(cluster);
    const { answer } = poll(cluster, ROUTER);
    expect(answer).toMatchObject({ kind: "reply", reply: { routes: [] } });
  });

  test("grants a write route for no longer than the lease that the primary reports", () => {
    const cluster = settled();
    restartCoordinator(cluster);
    // Only the second poll returns a nonce, which shows that it is not from before the restart.
    for (const _ of [1, 2]) {
      pass(cluster, 10);
      poll(cluster, "db1", { leaseRemainingMs: 4_000 });
    }
    const { validMs } = routeOf(cluster, "read-write");
    expect(validMs).toBeLessThanOrEqual(4_000);
    for (const name of ["db2", "db3", "db4"]) poll(cluster, name, { server: { report: IN_RECOVERY } });
    expect(readersOf(cluster)).toEqual(["db2", "db3", "db4"]);
  });
});
