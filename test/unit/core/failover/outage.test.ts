/** After all members were away at once: whoever is back first does not succeed while others may hold more. */
import { describe, expect, test } from "vitest";
import { successionProblem } from "#shared/core/cluster/problems/succession.ts";
import { MEDIUM_SETTINGS } from "#shared/domain/timing.ts";
import { ask, begunPatch, pass, phaseOf, poll, runningCluster, send, STOPPED, type Cluster } from "../builders.ts";
import { listen, reasonsOf } from "../listening.ts";
import { live, liveUntil, restartCoordinator, say } from "../living.ts";

const { bootWaitMs } = MEDIUM_SETTINGS;
const OTHERS = ["db1", "db3", "db4"];

/** Its primary's lease has been extended. */
function servingCluster(): Cluster {
  const cluster = runningCluster();
  live(cluster, 3_000);
  return cluster;
}

/** The power is gone for half a minute; then db2 boots, and the others are still on their way. */
function firstIsBack(): Cluster {
  const cluster = servingCluster();
  pass(cluster, 30_000);
  send(cluster, { kind: "tick" });
  boot(cluster, "db2");
  live(cluster, 15_000, { silent: OTHERS });
  return cluster;
}

/** The host's agent has started again, beside a server that is started by it. */
function boot(cluster: Cluster, host: string): void {
  const startCount = (cluster.polls[host]?.startCount ?? 0) + 1;
  say(cluster, host, { ...begunPatch(startCount), place: `boot-2 of ${host}`, leaseRemainingMs: null });
}

/** A former primary's agent vouches for the end of its lease: another boot inherits none. */
function bootPrimary(cluster: Cluster): void {
  boot(cluster, "db1");
  say(cluster, "db1", {
    released: 1,
    releaseCause: "lease-lost",
    server: { phase: "closed", report: STOPPED, receiver: { state: "none" } },
  });
}

// Spec: CHOOSE-11
describe("after all members were down at once", () => {
  test("the first member back is not promoted while others may have more log, and the awaited members are named", () => {
    const cluster = servingCluster();
    const told = listen(cluster);
    pass(cluster, 30_000);
    boot(cluster, "db2");
    live(cluster, 60_000, { silent: OTHERS });
    expect(phaseOf(cluster)).toMatchObject({ kind: "vacant", code: "members-awaited" });
    expect(reasonsOf(told, "members-awaited")).toMatchObject([{ members: OTHERS, forMs: bootWaitMs }]);
  });

  test.each([10_000, 60_000, 600_000])(
    "the first member back is not promoted at once, even if a host with only a connector kept polling during the %i ms outage",
    (ms) => {
      const cluster = servingCluster();
      live(cluster, ms, { silent: ["db2", ...OTHERS] });
      // The members may live on promises. Spec: PROOF-7
      expect(phaseOf(cluster).kind).toBe("reigning");
      boot(cluster, "db2");
      live(cluster, 60_000, { silent: OTHERS });
      expect(phaseOf(cluster)).toMatchObject({ kind: "vacant", epoch: 1, code: "members-awaited" });
      live(cluster, bootWaitMs, { silent: OTHERS });
      expect(phaseOf(cluster)).toMatchObject({ kind: "reigning", epoch: 2, primary: "db2" });
    },
  );

  test("a delayed poll that the primary sent before the outage does not end the election's wait for the missing members", () => {
    const cluster = servingCluster();
    pass(cluster, 3_000);
    boot(cluster, "db2");
    live(cluster, 500, { silent: OTHERS });
    expect(poll(cluster, "db1").answer).toMatchObject({ reply: { lease: { epoch: 1 } } });
    live(cluster, 30_000, { silent: OTHERS });
    expect(phaseOf(cluster)).toMatchObject({ kind: "vacant", code: "members-awaited" });
  });

  test("the last primary is elected as soon as it returns, without the missing replicas, because it has every acknowledged commit", () => {
    const cluster = firstIsBack();
    bootPrimary(cluster);
    live(cluster, 3_000, { silent: ["db3", "db4"] });
    expect(phaseOf(cluster)).toMatchObject({ kind: "reigning", epoch: 2, primary: "db1", opened: true });
  });

  // Spec: CHOOSE-7
  test("electing the last primary again does not count towards the limit on automatic failovers", () => {
    const cluster = firstIsBack();
    bootPrimary(cluster);
    live(cluster, 3_000, { silent: ["db3", "db4"] });
    expect(cluster.state.durable).toMatchObject({ epoch: 2, failoversWallMs: [] });
  });

  test("the last primary is elected again even if it is slow to report its log position after its return", () => {
    const cluster = firstIsBack();
    bootPrimary(cluster);
    const isReadyMs = cluster.atMs + MEDIUM_SETTINGS.failsafeReturnMs + 3_000;
    live(cluster, 10_000, {
      silent: ["db3", "db4"],
      obey: (host, { kind }) => (host === "db1" && kind === "freeze" && cluster.atMs < isReadyMs ? {} : undefined),
    });
    expect(phaseOf(cluster)).toMatchObject({ kind: "reigning", epoch: 2, primary: "db1", opened: true });
  });

  test("the last primary is still waited for after a coordinator restart", () => {
    const cluster = firstIsBack();
    bootPrimary(cluster);
    liveUntil(cluster, () => phaseOf(cluster).kind === "collecting", { silent: ["db3", "db4"] });
    restartCoordinator(cluster);
    live(cluster, 5_000, { silent: OTHERS });
    expect(phaseOf(cluster)).toMatchObject({ kind: "collecting" });
    live(cluster, 5_000, { silent: ["db3", "db4"] });
    expect(phaseOf(cluster)).toMatchObject({ kind: "reigning", epoch: 2, primary: "db1", opened: true });
  });

  test("missing members are waited for at most boot_wait_ms", () => {
    const cluster = firstIsBack();
    const beganMs = cluster.atMs;
    while (cluster.atMs - beganMs < bootWaitMs && phaseOf(cluster).kind !== "reigning") {
      live(cluster, 1_000, { silent: OTHERS });
    }
    liveUntil(cluster, () => phaseOf(cluster).kind === "reigning", { silent: OTHERS });
    expect(phaseOf(cluster)).toMatchObject({ epoch: 2, primary: "db2" });
    expect(cluster.atMs - beganMs).toBeGreaterThan(bootWaitMs / 2);
  });

  test("a short network outage does not end the election's wait for the missing members", () => {
    const cluster = firstIsBack();
    pass(cluster, MEDIUM_SETTINGS.silentMs - 2_000);
    send(cluster, { kind: "tick" });
    expect(successionProblem(cluster.state)?.detail).toMatch(/db3 and db4 may hold writes/);
    live(cluster, 5_000, { silent: OTHERS });
    expect(phaseOf(cluster)).toMatchObject({ kind: "vacant", epoch: 1, code: "members-awaited" });
  });

  test("a manual failover promotes the first member back, without waiting for the others", () => {
    const cluster = firstIsBack();
    expect(phaseOf(cluster)).toMatchObject({ code: "members-awaited" });
    ask(cluster, { kind: "failover", to: null });
    live(cluster, 3_000, { silent: OTHERS });
    expect(phaseOf(cluster)).toMatchObject({ kind: "reigning", epoch: 2, primary: "db2" });
  });
});

test("the failover waits for no missing member if one replica stayed up throughout", () => {
  const cluster = servingCluster();
  boot(cluster, "db2");
  live(cluster, 15_000, { silent: ["db1", "db3"] });
  expect(phaseOf(cluster)).toMatchObject({ kind: "reigning", epoch: 2 });
});

test("the failover waits for no missing member if only the coordinator was down", () => {
  const cluster = servingCluster();
  pass(cluster, 30_000);
  poll(cluster, "db2");
  live(cluster, 15_000, { silent: ["db1"] });
  expect(phaseOf(cluster)).toMatchObject({ kind: "reigning", epoch: 2 });
});
