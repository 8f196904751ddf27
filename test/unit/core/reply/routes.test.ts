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
describe("readers are sent", () => {
  test("to every replica that is ONLINE, and not to the primary", () => {
    expect(readersOf(settled())).toEqual(["db2", "db3", "db4"]);
  });

  test("to a replica whose server has missed a probe, and not to one that stays without an answer", () => {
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
    ["to one whose newest change is just young enough", maxLatencyMs, true],
    ["to none whose newest change is too old", maxLatencyMs + 1, false],
    ["to none that does not know how old its newest change is", null, false],
  ])("%s, by its agent's word while no primary is heard", (_, latencyMs, isRead) => {
    const cluster = settled();
    poll(cluster, "db1", releasedPatch(1));
    poll(cluster, "db3", { server: { ...endedPatch("db1").server, latencyMs } });
    expect(cluster.state.durable.phase.kind).toBe("collecting");
    expect(readersOf(cluster).includes("db3")).toBe(isRead);
  });

  test("to none that is silent, in every policy", () => {
    for (const policy of ["automatic", "manual", "maintenance"] as const) {
      const cluster = settled();
      ask(cluster, { kind: "set-policy", policy });
      live(cluster, silentMs + 1_000, { silent: ["db3"] });
      expect([policy, readersOf(cluster)]).toEqual([policy, ["db2", "db4"]]);
    }
  });

  test.each(["datasource-shun", "datasource-fail", "datasource-offline"] as const)(
    "to none that an operator has put aside: %s",
    (kind) => {
      const cluster = settled();
      ask(cluster, { kind, member: "db3" });
      expect(readersOf(cluster)).toEqual(["db2", "db4"]);
    },
  );

  test("on, where nobody reigns: old data is data", () => {
    const cluster = settled();
    ask(cluster, { kind: "set-policy", policy: "manual" });
    killServer(cluster, "db1");
    live(cluster, 2_000);
    expect(cluster.state.durable.phase.kind).toBe("vacant");
    expect(readersOf(cluster)).toEqual(["db2", "db3", "db4"]);
  });

  test("not to the one that is being promoted", () => {
    const cluster = switchRows["switch-stopping, promoting"]();
    expect(readersOf(cluster)).toEqual(["db4"]);
  });
});

// Spec: DOOR-1
describe("writers are sent", () => {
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

  test("for one lease at a time where the lease has no end", () => {
    const cluster = settled();
    ask(cluster, { kind: "set-policy", policy: "maintenance" });
    live(cluster, 60_000, { silent: ["db1"] });
    expect(routeOf(cluster, "read-write")).toMatchObject({ target: { member: "db1" }, validMs: ttlMs });
  });

  test("nowhere while nobody reigns, or the one who reigns has not opened yet", () => {
    const cluster = switchRows["switch-stopping, promoting"]();
    expect(routeOf(cluster, "read-write")).toMatchObject({ target: null, validMs: 0 });
  });
});

// Spec: DOOR-1
describe("a coordinator that has heard nobody yet", () => {
  test("says nothing of what it does not know: what was proved before stands for its time", () => {
    const cluster = settled();
    restartCoordinator(cluster);
    const { answer } = poll(cluster, ROUTER);
    expect(answer).toMatchObject({ kind: "reply", reply: { routes: [] } });
  });

  test("relies on the holder's own report, which is never longer than its lease", () => {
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
