/** A switch with a connector that keeps sessions. */
import { expect, test } from "vitest";
import { computeNextPollMs } from "#shared/core/cluster/reply/poll-interval.ts";
import type { Command, SessionMoves } from "#shared/domain/messages.ts";
import { MEDIUM_SETTINGS } from "#shared/domain/timing.ts";
import { type Cluster, epochOf, poll, ROUTER } from "../builders.ts";
import { endOf, givenTo, listen, reasonsOf, routeOf } from "../listening.ts";
import { killServer, live, liveUntil, restartCoordinator, say } from "../living.ts";
import { switchRows } from "../tables/plan-events.ts";

const { drainMs } = MEDIUM_SETTINGS;
const stepOf = (cluster: Cluster) => cluster.state.durable.plan?.step.kind;

function writersRoute(cluster: Cluster) {
  return routeOf(cluster, "read-write");
}

function report(cluster: Cluster, moves: Partial<SessionMoves> & { epoch: number }): void {
  const sessions = { leaving: 0, parked: 0, moved: 0, cut: [], ...moves };
  say(cluster, ROUTER, { connector: { pid: 7, state: "on-hold", created: 0, active: 0, targets: [], sessions } });
}

/** How long sessions may continue after the session block. */
function drainOf(cluster: Cluster): number {
  const given: Command[] = [];
  liveUntil(cluster, () => given.some(({ kind }) => kind === "shut"), {
    obey: (_, command) => void given.push(command),
  });
  return given.flatMap((command) => (command.kind === "shut" ? [command.drainMs] : []))[0] ?? Number.NaN;
}

// Spec: KEEP-2
test("routes tell connectors the target of a switch only in the steps that hold new clients and drain sessions", () => {
  const steps = [
    "switch-preparing",
    "switch-holding",
    "switch-draining",
    "switch-undoing",
    "switch-returning",
  ] as const;
  const named = steps.map((row) => writersRoute(switchRows[row]()).switchTo);
  expect(named).toEqual([undefined, "db3", "db3", undefined, undefined]);
});

test("a switch blocks sessions on the primary only after connectors have saved their state, and shortens the drain time by that wait", () => {
  const cluster = switchRows["switch-holding"]();
  report(cluster, { epoch: epochOf(cluster), leaving: 2 });
  live(cluster, 2_000);
  expect(stepOf(cluster)).toBe("settling");
  report(cluster, { epoch: epochOf(cluster), parked: 2 });
  expect(Math.abs(drainOf(cluster) - (drainMs - 2_000))).toBeLessThan(300);
});

test.each([
  [
    "a switch waits longer, up to half of its timeout, while a connector is saving many sessions in order to move them",
    100,
    34,
  ],
  ["a switch does not extend its wait for a connector whose sessions finish their transactions only one by one", 1, 6],
])("%s", (_, perSecond, expectedSeconds) => {
  const cluster = switchRows["switch-holding"]();
  const told = listen(cluster);
  let seconds = 0;
  while (reasonsOf(told, "sessions-purging").length === 0 && seconds < 60) {
    report(cluster, { epoch: epochOf(cluster), leaving: 1, parked: seconds * perSecond });
    live(cluster, 1_000);
    seconds += 1;
  }
  expect(Math.abs(seconds - expectedSeconds)).toBeLessThanOrEqual(1);
});

test("a connector whose sessions never finish moving does not fail the switch", () => {
  const cluster = switchRows["switch-holding"]();
  const told = listen(cluster);
  report(cluster, { epoch: epochOf(cluster), leaving: 1, parked: 1 });
  expect(drainOf(cluster)).toBe(0);
  liveUntil(cluster, () => stepOf(cluster) === "returning");
  live(cluster, 31_000);
  expect(endOf(told, "switch")).toBe("succeeded");
  expect(reasonsOf(told, "sessions-moved")).toMatchObject([{ moved: 0, parked: 1 }]);
});

test("a switch ignores the sessions in a connector's report that belongs to an earlier switch", () => {
  const cluster = switchRows["switch-holding"]();
  const told = listen(cluster);
  report(cluster, { epoch: epochOf(cluster) - 1, leaving: 1, moved: 5 });
  expect(drainOf(cluster)).toBeGreaterThan(drainMs - 300);
  liveUntil(cluster, () => stepOf(cluster) === undefined);
  expect(reasonsOf(told, "sessions-moved")).toEqual([]);
});

// Spec: KEEP-4
test("the write route tells connectors that the new primary has all earlier commits after a switch, but not after a failover", () => {
  const cluster = switchRows["switch-holding"]();
  const left = epochOf(cluster);
  liveUntil(cluster, () => stepOf(cluster) === undefined);
  expect(writersRoute(cluster)).toMatchObject({ epoch: left + 1, inherits: left });
  killServer(cluster, "db3");
  say(cluster, "db3", { server: { isWhole: false } });
  liveUntil(cluster, () => epochOf(cluster) > left + 1 && writersRoute(cluster).target !== null);
  expect(writersRoute(cluster).inherits).toBeUndefined();
});

test("a coordinator that restarted in a switch does not tell connectors that the new primary has all earlier commits", () => {
  const cluster = switchRows["switch-returning"]();
  restartCoordinator(cluster);
  live(cluster, 1_000);
  expect(writersRoute(cluster)).toMatchObject({ target: { member: "db3" } });
  expect(writersRoute(cluster).inherits).toBeUndefined();
});

// Spec: POLL-7
test.each([
  [5, 100],
  [400, 400],
  [50_000, drainMs / 5],
])("while a switch moves %i sessions, the old primary's agent polls every %i ms", (count, expectedMs) => {
  const cluster = switchRows["switch-holding"]();
  const epoch = epochOf(cluster);
  const paceMs = () => computeNextPollMs(cluster.state, cluster.polls["db2"]!);
  report(cluster, { epoch, leaving: count });
  live(cluster, 2_000);
  expect([stepOf(cluster), paceMs()]).toEqual(["settling", expect.closeTo(expectedMs, -1)]);
  report(cluster, { epoch, parked: count });
  liveUntil(cluster, () => stepOf(cluster) === "draining");
  expect(paceMs()).toBeLessThanOrEqual(100);
  live(cluster, 5_000);
  expect([stepOf(cluster), paceMs()]).toEqual(["returning", expect.closeTo(expectedMs, -1)]);
});

// Spec: KEEP-7
test.each([
  { takesMs: 200, preparations: 1 },
  { takesMs: 5_000, preparations: 2 },
  { takesMs: null, preparations: 2 },
])(
  "a switch holds no clients while a connector prepares to move sessions (takes $takesMs ms)",
  ({ takesMs, preparations }) => {
    const cluster = switchRows["switch-preparing"]();
    const told = listen(cluster);
    const connector = {
      ...cluster.polls[ROUTER]!.connector!,
      active: 9,
      forecast: { keepsSessions: true, wouldCut: [] },
    };
    poll(cluster, ROUTER, { connector });
    const { op } = cluster.state.durable.plan!;
    live(cluster, takesMs ?? 200);
    const { hold, prepareFor } = routeOf(cluster, "read-write");
    expect([hold, prepareFor]).toEqual([false, { op, target: "db3", readersMs: drainMs }]);
    if (takesMs !== null) {
      const sessions = { epoch: epochOf(cluster), preparedFor: op, leaving: 0, parked: 0, moved: 0, cut: [] };
      say(cluster, ROUTER, { connector: { ...connector, sessions } });
    }
    liveUntil(cluster, () => cluster.state.durable.plan === null);
    expect(endOf(told, "switch")).toBe("succeeded");
    expect(givenTo(told, "db2").filter((kind) => kind === "prepare")).toHaveLength(preparations);
  },
);

// Spec: KEEP-7
test("if the primary's host is shutting down, a switch does not wait for read-only sessions on its target to finish", () => {
  const cluster = switchRows["switch-preparing"]();
  const forecast = { keepsSessions: true, wouldCut: [] };
  poll(cluster, ROUTER, { connector: { ...cluster.polls[ROUTER]!.connector!, active: 9, forecast } });
  say(cluster, "db2", { hostOrder: "stop" });
  live(cluster, 200);
  expect(routeOf(cluster, "read-write").prepareFor).toEqual({ op: cluster.state.durable.plan!.op, target: "db3" });
});

// Spec: KEEP-7
test("a switch waits for a session-keeping connector whose agent has stopped polling, and continues once the silence timeout has passed", () => {
  const cluster = switchRows["switch-preparing"]();
  const told = listen(cluster);
  const forecast = { keepsSessions: true, wouldCut: [] };
  poll(cluster, ROUTER, { connector: { ...cluster.polls[ROUTER]!.connector!, active: 0, forecast } });
  live(cluster, MEDIUM_SETTINGS.silentMs - 1_000, { silent: [ROUTER] });
  expect(stepOf(cluster)).toBe("preparing");
  live(cluster, 5_000, { silent: [ROUTER] });
  expect(endOf(told, "switch")).toBe("succeeded");
});
