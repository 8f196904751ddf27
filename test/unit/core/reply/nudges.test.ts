/** Whom a host is told to nudge: who is waited for, and the connectors whose route changes; nobody else. */
import { expect, test } from "vitest";
import { activePrimary } from "#shared/core/cluster/members/datasources.ts";
import type { Command } from "#shared/domain/messages.ts";
import { MEDIUM_SETTINGS } from "#shared/domain/timing.ts";
import {
  answeredPatch,
  endedPatch,
  IN_RECOVERY,
  openPatch,
  pass,
  passWithout,
  poll,
  releasedPatch,
  REPLICAS,
  ROUTER,
  runningCluster,
  streamingPatch,
  type Cluster,
  type PollPatch,
} from "../builders.ts";
import { step as defaultStep } from "#shared/core/cluster/step.ts";
import { routeOf } from "../listening.ts";
import { killServer, live, liveUntil } from "../living.ts";
import { switchRows } from "../tables/plan-events.ts";
import { round, synchronous } from "../synchronous.ts";

function callsIn(cluster: Cluster, host: string, patch: PollPatch = {}): string[] {
  const { answer } = poll(cluster, host, patch);
  if (answer.kind !== "reply") throw new Error(`no reply: ${JSON.stringify(answer)}`);
  return answer.reply.call.toSorted();
}

// Spec: PEER-1
test("no agent is nudged (asked by another agent to poll now) while the dataservice is idle", () => {
  const cluster = runningCluster();
  pass(cluster, 5_000);
  expect(["db1", "db2", ROUTER].map((host) => callsIn(cluster, host))).toEqual([[], [], []]);
});

// Spec: PEER-1
test("when the primary's server dies, its agent asks the replicas to poll at once, but not the connector-only hosts", () => {
  const cluster = runningCluster();
  expect(callsIn(cluster, "db1", releasedPatch(1))).toEqual(["db2", "db3", "db4"]);
});

// Spec: PEER-1
test("an agent is never told to nudge itself (ask itself to poll now)", () => {
  const cluster = runningCluster();
  poll(cluster, "db1", releasedPatch(1));
  expect(callsIn(cluster, "db2", endedPatch("db1"))).toEqual(["db3", "db4"]);
});

test("no agent is told to ask a host that has long been silent to poll now", () => {
  const cluster = runningCluster();
  passWithout(cluster, MEDIUM_SETTINGS.silentMs + 1_000, [ROUTER]);
  for (const name of REPLICAS) poll(cluster, name, endedPatch("db1"));
  poll(cluster, "db1", releasedPatch(1));
  poll(cluster, "db2");
  expect(callsIn(cluster, "db2", openPatch(2))).not.toContain(ROUTER);
});

test("when all replicas have reported their positions in a failover, the elected member's agent is asked to poll at once", () => {
  const cluster = runningCluster();
  for (const name of REPLICAS) poll(cluster, name, endedPatch("db1"));
  expect(callsIn(cluster, "db1", releasedPatch(1))).toEqual(["db2"]);
});

test("a new primary asks the connector-only hosts, whose clients are waiting, to poll at once, but not the replicas", () => {
  const cluster = runningCluster();
  for (const name of REPLICAS) poll(cluster, name, endedPatch("db1"));
  poll(cluster, "db1", releasedPatch(1));
  poll(cluster, "db2");
  expect(callsIn(cluster, "db2", openPatch(2))).toEqual([ROUTER]);
  // It has been told now.
  poll(cluster, ROUTER);
  expect(callsIn(cluster, "db2", openPatch(2))).toEqual([]);
});

test("with synchronous durability a new primary asks the replicas to poll at once, because commits wait for them", () => {
  const cluster = synchronous();
  round(cluster);
  killServer(cluster, "db1");
  const obey = (_: string, { kind }: Command) => (kind === "follow" ? {} : undefined);
  liveUntil(cluster, () => activePrimary(cluster.state) === "db2", { obey });
  expect(callsIn(cluster, "db2")).toEqual(expect.arrayContaining(["db3", "db4"]));
  for (const name of ["db3", "db4"]) poll(cluster, name, streamingPatch("db2"));
  expect(callsIn(cluster, "db2").filter((name) => name !== ROUTER)).toEqual([]);
});

test("in a switch, connectors are asked to poll at once when they must hold clients, and when they may release them", () => {
  const cluster = switchRows["switch-preparing"]();
  poll(cluster, ROUTER);
  const called = new Set<string>();
  const { stepWith } = cluster;
  cluster.stepWith = (state, event) => {
    const result = (stepWith ?? defaultStep)(state, event);
    if (result.answer.kind === "reply" && event.kind === "poll" && event.poll.host !== ROUTER) {
      const { step } = result.state.durable.plan ?? {};
      if (result.answer.reply.call.includes(ROUTER)) called.add(step?.kind ?? "over");
      if (step?.kind === "returning" && result.answer.reply.call.includes("db2")) called.add("the prior primary");
    }
    return result;
  };
  liveUntil(cluster, () => cluster.state.durable.plan === null);
  live(cluster, MEDIUM_SETTINGS.pollMs);
  // Whom the switch has stopped is waited for by no client.
  expect([...called]).toEqual(["holding", "returning"]);
  expect(cluster.polls["db2"]?.server?.report).toEqual(IN_RECOVERY);
});

// Spec: PEER-1
test("when a switch is rolled back, connectors that hold clients are asked to poll at once, and route to the old primary again", () => {
  const cluster = switchRows["switch-flushing"]();
  poll(cluster, ROUTER);
  pass(cluster, MEDIUM_SETTINGS.flushMs);
  const calls = callsIn(cluster, "db2");
  const opened = callsIn(cluster, "db2", { ...answeredPatch(cluster, "db2"), server: { door: "open" } });
  expect(cluster.state.durable.plan).toBeNull();
  expect([...calls, ...opened]).toContain(ROUTER);
  expect(routeOf(cluster, "read-write")).toMatchObject({ hold: false, target: { member: "db2" } });
});
