/** On a busy host everything takes longer than the default times. What is known to be at work is waited for, and nothing else. */
import { describe, expect, test } from "vitest";
import { recentMs } from "#shared/core/cluster/members/replication.ts";
import { MEDIUM_SETTINGS } from "#shared/domain/timing.ts";
import {
  ask,
  type Cluster,
  endedPatch,
  IN_RECOVERY,
  pass,
  phaseOf,
  poll,
  position,
  releasedPatch,
  runningCluster,
  send,
} from "../builders.ts";
import { endOf, listen, reasonsOf } from "../listening.ts";
import { failing, killServer, live, liveUntil, say, serverOf } from "../living.ts";

const { collectMs, salvageMs } = MEDIUM_SETTINGS;
const AHEAD = position("0/3000700");
const SLOW = { report: { state: "unresponsive" }, receiver: { state: "ended", upstream: "db1" } } as const;
const STILL_RECEIVING = { receiver: { state: "streaming", upstream: "db1" }, position: AHEAD } as const;

/** db1 has died. db2 and db3 have their final positions, and db4, which has more, has said nothing since. */
function electing(): Cluster {
  const cluster = runningCluster();
  live(cluster, 2_000);
  poll(cluster, "db4", { server: { position: AHEAD } });
  for (const host of ["db2", "db3"]) poll(cluster, host, endedPatch("db1"));
  poll(cluster, "db1", releasedPatch(1));
  return cluster;
}

/** These hosts repeat their reports every 50 ms. Returns how long it took until somebody was elected, or `ms`. */
function pollFor(cluster: Cluster, ms: number, hosts: readonly string[]): number {
  const begunMs = cluster.atMs;
  while (phaseOf(cluster).kind === "collecting" && cluster.atMs - begunMs < ms) {
    pass(cluster, 50);
    for (const host of hosts) poll(cluster, host);
  }
  return cluster.atMs - begunMs;
}

// Spec: CHOOSE-3
describe("in a failover, the replica with the most log", () => {
  test.each([
    ["its stream ends late", STILL_RECEIVING],
    ["its server answers late", SLOW],
  ])("is elected even if %s", (_, server) => {
    const cluster = electing();
    poll(cluster, "db4", { server });
    pollFor(cluster, 2_500, ["db2", "db3", "db4"]);
    poll(cluster, "db4", { server: { ...endedPatch("db1").server, report: IN_RECOVERY } });
    expect(phaseOf(cluster)).toMatchObject({ kind: "reigning", primary: "db4" });
  });

  test("is elected even if the coordinator was delayed and handles another replica's poll first", () => {
    const cluster = electing();
    pass(cluster, 3 * collectMs);
    send(cluster, { kind: "tick" });
    for (const host of ["db2", "db3", "db4"]) poll(cluster, host, endedPatch("db1"));
    expect(phaseOf(cluster)).toMatchObject({ kind: "reigning", primary: "db4" });
  });

  test("is waited for until the setting collectMs has passed if its host is dead, and then the election goes ahead", () => {
    const cluster = electing();
    expect(pollFor(cluster, 10_000, ["db2", "db3"])).toBe(collectMs);
  });

  test("is waited for until the setting collectMs has passed if its replication cannot be stopped, and then the election goes ahead", () => {
    const cluster = electing();
    poll(cluster, "db4", { server: STILL_RECEIVING });
    const freeze = cluster.state.durable.commands["db4"];
    if (freeze?.kind !== "freeze") throw new Error("db4 was not told to freeze");
    poll(cluster, "db4", failing(freeze));
    expect(pollFor(cluster, 10_000, ["db2", "db3", "db4"])).toBe(collectMs);
  });

  test.each([STILL_RECEIVING, SLOW])("is skipped if it never reports a final position: %j", (server) => {
    const cluster = electing();
    poll(cluster, "db4", { server });
    expect(pollFor(cluster, 10_000, ["db2", "db3", "db4"])).toBe(recentMs(cluster.state));
    expect(phaseOf(cluster)).toMatchObject({ kind: "reigning", primary: "db2" });
  });
});

// Spec: CHOOSE-10
describe("a dead primary's binary log that its agent is still reading", () => {
  function reading(): Cluster {
    const cluster = runningCluster();
    for (const host of ["db2", "db3", "db4"]) poll(cluster, host, endedPatch("db1"));
    const released = releasedPatch(1);
    const server = { ...released.server, engine: "mariadb", isWhole: false } as const;
    poll(cluster, "db1", { ...released, peer: { host: "db1.example", port: 7_432 }, server });
    return cluster;
  }

  test("delays the election until it is read, and the winner then fetches the commits that it lacks", () => {
    const cluster = reading();
    const told = listen(cluster);
    pollFor(cluster, 1_000, ["db1", "db2", "db3", "db4"]);
    poll(cluster, "db1", { server: { isWhole: true, position: AHEAD, tail: { timeline: 1, lsn: AHEAD.lsn } } });
    expect(reasonsOf(told, "tail-fetching")).toMatchObject([{ member: "db2", from: "db1" }]);
  });

  test("delays the election by no more than salvageMs", () => {
    expect(pollFor(reading(), 10_000, ["db1", "db2", "db3", "db4"])).toBe(salvageMs);
  });
});

// Spec: SWITCH-1
describe("a switch whose target's server misses a probe", () => {
  function switching() {
    const cluster = runningCluster();
    live(cluster, 2_000);
    const told = listen(cluster);
    ask(cluster, { kind: "switch", to: "db2" });
    const { report, receiver } = serverOf(cluster, "db2");
    say(cluster, "db2", { server: SLOW });
    live(cluster, 1_000);
    return { cluster, told, asBefore: { server: { report, receiver } } };
  }

  test("succeeds when the server responds again", () => {
    const { cluster, told, asBefore } = switching();
    say(cluster, "db2", asBefore);
    liveUntil(cluster, () => endOf(told, "switch") !== "running");
    expect(endOf(told, "switch")).toBe("succeeded");
  });

  test.each([
    ["hangs", () => {}],
    ["dies", killServer],
  ])("is rolled back without stopping the primary if the target %s", (_, fault) => {
    const { cluster, told } = switching();
    fault(cluster, "db2");
    live(cluster, recentMs(cluster.state));
    expect(endOf(told, "switch")).toBe("target-lost");
    expect(phaseOf(cluster)).toMatchObject({ primary: "db1", epoch: 1 });
  });
});
