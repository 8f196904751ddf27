/** A connector that has missed the end of a reign must not find the old primary running beside its successor. Spec: READ-5 */
import { describe, expect, test } from "vitest";
import { newContext } from "#shared/core/cluster/state/context.ts";
import { mustStayStopped } from "#shared/core/cluster/failover/old-routes.ts";
import { operationView } from "#shared/core/cluster/views/operation.ts";
import { begin, nextDeadlineMs, step } from "#shared/core/member/step.ts";
import { GivenRoutes } from "#shared/core/shell/given-routes.ts";
import {
  ask,
  clocksAt,
  type Cluster,
  IN_RECOVERY,
  nextPoll,
  pass,
  phaseOf,
  poll,
  REPLICAS,
  ROUTER,
  runningCluster,
  send,
  setDurable,
  STOPPED,
  WAIT_MS,
} from "../builders.ts";
import { givenTo, listen, reasonsOf, routeOf } from "../listening.ts";
import { type Fault, killServer, live, liveUntil, restartCoordinator, say } from "../living.ts";
import { closedDurable, liveOf } from "../member-events.ts";

const ROUTER_SILENT = { silent: [ROUTER] };
const AWAITS_ROUTER = new RegExp(`^the routes to db1 to expire on silent connectors \\(${ROUTER}\\), for up to `);

function hasOpenSuccessor(cluster: Cluster): boolean {
  const phase = phaseOf(cluster);
  return phase.kind === "reigning" && phase.opened && phase.primary !== "db1";
}

/** The coordinator has run for longer than the routes of an earlier instance could last. */
function settled(): Cluster {
  const cluster = runningCluster();
  live(cluster, WAIT_MS);
  return cluster;
}

/** Kills db1's server, and returns how long it takes until a successor is open, and then until db1 is told to start. */
function failOver(cluster: Cluster, fault: Fault, beforeRecovery = () => {}) {
  const [told, fromMs] = [listen(cluster), cluster.atMs];
  killServer(cluster, "db1");
  liveUntil(cluster, () => hasOpenSuccessor(cluster), fault);
  const openedMs = cluster.atMs - fromMs;
  beforeRecovery();
  const recoveredFromMs = cluster.atMs;
  ask(cluster, { kind: "datasource-recover", member: "db1" });
  liveUntil(cluster, () => givenTo(told, "db1").includes("start"), fault);
  return { openedMs, startedMs: cluster.atMs - recoveredFromMs, awaited: reasonsOf(told, "connectors-awaited") };
}

describe("after a primary's crash, when connectors may still have a route to it,", () => {
  test("the old primary is restarted at once if all connectors know of the successor", () => {
    const { startedMs, awaited } = failOver(settled(), {});
    expect(startedMs).toBeLessThan(500);
    expect(awaited).toEqual([]);
  });

  test("a silent connector delays the old primary's restart until its route expires, but not the promotion", () => {
    const cluster = settled();
    const { validMs } = routeOf(cluster, "read-write");
    const { openedMs, startedMs, awaited } = failOver(cluster, ROUTER_SILENT);
    expect(openedMs).toBeLessThan(500);
    expect(openedMs + startedMs).toBeGreaterThanOrEqual(validMs + 500);
    expect(openedMs + startedMs).toBeLessThan(validMs + 700);
    expect(awaited).toMatchObject([{ member: "db1", hosts: [ROUTER] }]);
  });

  test("a recovery says which connector it waits for", () => {
    const cluster = settled();
    killServer(cluster, "db1");
    liveUntil(cluster, () => hasOpenSuccessor(cluster), ROUTER_SILENT);
    ask(cluster, { kind: "datasource-recover", member: "db1" });
    live(cluster, 2_000, ROUTER_SILENT);
    expect(operationView(cluster.state)?.waitsFor).toMatch(AWAITS_ROUTER);
  });

  test("the old primary's restart still waits for a connector that may not have received the reply with the new route", () => {
    const cluster = settled();
    const lose = () => void send(cluster, { kind: "poll", poll: nextPoll(cluster, ROUTER) });
    expect(failOver(cluster, ROUTER_SILENT, lose).startedMs).toBeGreaterThan(3_000);
  });

  test.each([
    ["no route", undefined, false],
    ["a route to another host", ["db2"], false],
    ["a route to that connector", [ROUTER], true],
    ["unknown routes", "unknown" as const, true],
  ])(
    "a long-silent connector delays the old primary's restart only if that primary's agent may have given it a route (reported: %s)",
    (_, hosts, waits) => {
      const cluster = settled();
      live(cluster, WAIT_MS, ROUTER_SILENT);
      say(cluster, "db1", { routedHosts: hosts });
      const told = listen(cluster);
      killServer(cluster, "db1");
      liveUntil(cluster, () => hasOpenSuccessor(cluster), ROUTER_SILENT);
      ask(cluster, { kind: "datasource-recover", member: "db1" });
      live(cluster, 1_000, ROUTER_SILENT);
      expect(givenTo(told, "db1").includes("start")).toBe(!waits);
      live(cluster, 500);
      expect(givenTo(told, "db1")).toContain("start");
    },
  );

  test("a restarted coordinator assumes that a silent connector's route was just renewed", () => {
    const cluster = settled();
    live(cluster, WAIT_MS, ROUTER_SILENT);
    const { startedMs } = failOver(cluster, ROUTER_SILENT, () => {
      restartCoordinator(cluster);
      live(cluster, 200, ROUTER_SILENT);
    });
    expect(startedMs).toBeGreaterThanOrEqual(WAIT_MS - 200);
  });
});

test.each([
  ["runs read-only", { server: { report: IN_RECOVERY } }],
  ["is about to be started by its agent", { releaseCause: "log-lost" as const }],
])("the promotion waits for a silent connector's route to expire if the old primary's server %s", (_, patch) => {
  const cluster = settled();
  const [told, fromMs] = [listen(cluster), cluster.atMs];
  const { validMs } = routeOf(cluster, "read-write");
  ask(cluster, { kind: "datasource-fail", member: "db1" });
  killServer(cluster, "db1");
  say(cluster, "db1", patch);
  liveUntil(cluster, () => hasOpenSuccessor(cluster), ROUTER_SILENT);
  expect(cluster.atMs - fromMs).toBeGreaterThanOrEqual(validMs + 500);
  expect(reasonsOf(told, "epoch-minted")).toHaveLength(1);
});

test("while the old primary's server runs, the promotion waits for a silent connector that may still have sessions on it", () => {
  const cluster = settled();
  ask(cluster, { kind: "datasource-fail", member: "db1" });
  for (const _ of [1, 2]) {
    pass(cluster, 10);
    poll(cluster, ROUTER);
  }
  killServer(cluster, "db1");
  say(cluster, "db1", { server: { report: IN_RECOVERY } });
  live(cluster, 2_000, ROUTER_SILENT);
  expect(phaseOf(cluster)).toMatchObject({ kind: "reigning", epoch: 2, opened: false });
  expect(operationView(cluster.state)?.waitsFor).toMatch(AWAITS_ROUTER);
  live(cluster, 300);
  expect(hasOpenSuccessor(cluster)).toBe(true);
});

test("the old primary stays stopped while a silent connector may still route to it, even if its successor has died", () => {
  const cluster = settled();
  killServer(cluster, "db1");
  liveUntil(cluster, () => hasOpenSuccessor(cluster), ROUTER_SILENT);
  for (const name of REPLICAS) killServer(cluster, name);
  live(cluster, 100, { ...ROUTER_SILENT, obey: (_, { kind }) => (kind === "start" ? {} : undefined) });
  expect(phaseOf(cluster).kind).not.toBe("reigning");
  expect(mustStayStopped(newContext(cluster.state), "db1")).toBe(true);
});

test("the promotion waits for a silent connector if the old primary's agent is carrying out a command that may start its server", () => {
  const cluster = settled();
  killServer(cluster, "db1");
  say(cluster, "db1", {
    results: [{ id: "1.db1.start", op: 1, outcome: "accepted", code: "", value: "", detail: "" }],
  });
  live(cluster, 2_000, ROUTER_SILENT);
  expect(phaseOf(cluster)).toMatchObject({ kind: "reigning", epoch: 2, opened: false });
});

test.each([
  ["after", true],
  ["before", false],
])(
  "a restarted coordinator believes that the old primary is stopped only if it reported so after its last command (reported %s it)",
  (_, opens) => {
    const cluster = settled();
    killServer(cluster, "db1");
    poll(cluster, "db1");
    const { commands, version } = cluster.state.durable;
    const id = `${version + 1}.db1.freeze`;
    const freeze = { kind: "freeze", proof: "released", id, op: 2, epoch: 1, deadlineMs: 2_000 } as const;
    if (!opens) setDurable(cluster, { commands: { ...commands, db1: freeze } });
    restartCoordinator(cluster);
    poll(cluster, "db1");
    live(cluster, 3_000, { silent: [ROUTER, "db1"] });
    expect(phaseOf(cluster)).toMatchObject({ kind: "reigning", epoch: 2, opened: opens });
  },
);

// Spec: DOOR-1
test("a restarted coordinator gives connectors no write route until the primary has polled twice, as a first poll may be stale", () => {
  const cluster = settled();
  restartCoordinator(cluster);
  pass(cluster, 100);
  poll(cluster, "db1");
  expect(() => routeOf(cluster, "read-write")).toThrow("nothing is said of read-write");
  poll(cluster, "db1");
  expect(routeOf(cluster, "read-write").validMs).toBeGreaterThan(0);
});

// Spec: DOOR-1
test("a write route's validity counts from when the primary's poll was sent, however late it arrives", () => {
  const cluster = settled();
  const late = nextPoll(cluster, "db1", { leaseRemainingMs: 1_000 });
  pass(cluster, 2_000);
  send(cluster, { kind: "poll", poll: late });
  poll(cluster, "db2");
  expect(routeOf(cluster, "read-write").validMs).toBe(3_000);
});

describe("the old primary's agent", () => {
  const durable = { ...closedDurable({ epoch: 1, op: 1 }), promiseBindsMs: WAIT_MS };

  test("after its own restart, starts its stopped server only when the routes that it gave to connectors earlier have expired", () => {
    const { state } = begin(durable, liveOf(STOPPED), clocksAt(0));
    expect(nextDeadlineMs(state, clocksAt(0))).toBe(WAIT_MS);
    const phaseAt = (ms: number) => step(state, { kind: "tick", clocks: clocksAt(ms) }).state.phase;
    expect(phaseAt(WAIT_MS - 1)).toMatchObject({ running: null });
    expect(phaseAt(WAIT_MS)).toMatchObject({ running: { kind: "start" } });
  });

  test("after its own restart, starts its stopped server at once if the server has already followed another primary", () => {
    const upstream = { member: "db2", host: "db2.example", port: 5432 };
    const { state } = begin({ ...durable, upstream }, liveOf(STOPPED), clocksAt(0));
    expect(state.phase).toMatchObject({ running: { kind: "start" } });
  });

  test("reports the routes that it gave to connectors until they expire, and those from before its restart as unknown", () => {
    const routes = new GivenRoutes(durable, clocksAt(0));
    routes.record(ROUTER, { base: clocksAt(1_000), forMs: WAIT_MS });
    routes.record(ROUTER, { base: clocksAt(1_100), forMs: 100 });
    expect([WAIT_MS - 1, WAIT_MS + 999, WAIT_MS + 1_000].map((ms) => routes.report(clocksAt(ms)))).toEqual([
      { routedHosts: "unknown" },
      { routedHosts: [ROUTER] },
      {},
    ]);
  });
});
