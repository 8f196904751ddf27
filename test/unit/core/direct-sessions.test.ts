/** Which sessions of the primary are said to bypass the connectors. Spec: SWITCH-13 */
import { expect, test } from "vitest";
import { buildStatus } from "#shared/core/cluster/views/status.ts";
import { describeDirectSessions, formatDirectSessions } from "#shared/domain/direct-sessions.ts";
import { ask, type Cluster, ROUTER, runningCluster } from "./builders.ts";
import { endOf, listen, reasonsOf } from "./listening.ts";
import { live, liveUntil, restartCoordinator, say, serverOf } from "./living.ts";
import type { ClientGroup } from "#shared/domain/messages.ts";

const [APP, DB1, OTHER, SOCKET] = ["10.0.0.5", "10.0.0.1", "10.0.0.9", ""];

const from = (address: string, count: number, lasting = count): ClientGroup => ({
  address,
  users: "app",
  count,
  lasting,
});

function connector(active: number, addresses: string[] | null, peak = active) {
  const targets = [{ member: "db1", created: active, active }];
  const origin = addresses && { origin: { addresses, peak } };
  return { pid: 1, state: "online" as const, created: active, active, targets, ...origin };
}

function clusterWith(clients: ClientGroup[], connectors: Record<string, ReturnType<typeof connector>>): Cluster {
  const cluster = runningCluster();
  say(cluster, "db1", { server: { health: { ...serverOf(cluster, "db1").health, clients } } });
  for (const [host, report] of Object.entries(connectors)) say(cluster, host, { connector: report });
  live(cluster, 2_000);
  return cluster;
}

function named({ state }: Cluster): string[] {
  return (buildStatus(state, "coordinator").directSessions ?? []).map(formatDirectSessions);
}

test.each([
  ["the Unix socket", [from(SOCKET, 1, 0), from(APP, 9)], "1 session on the Unix socket"],
  ["a host without a connector", [from(APP, 9), from(OTHER, 2)], `2 sessions from ${OTHER}`],
  ["the connector's host, beyond its own", [from(APP, 12)], `at least 3 of 12 sessions from ${APP}`],
  ["the primary's own host", [from(APP, 9), from("localhost", 2)], "2 sessions from localhost"],
  ["beside a connector behind NAT", [from(OTHER, 11)], `at least 2 of 11 sessions from ${OTHER}`],
])("reports sessions that bypass the connectors: %s", (_, clients, text) => {
  expect(named(clusterWith(clients, { [ROUTER]: connector(9, [APP]) }))).toEqual([`${text} (user=app)`]);
});

test.each([
  ["they come from the connector's host", [from(APP, 9)], { [ROUTER]: connector(9, [APP]) }],
  ["the connector is behind NAT", [from(OTHER, 9)], { [ROUTER]: connector(9, [APP]) }],
  ["only some come from its own address", [from(APP, 1), from(OTHER, 9)], { [ROUTER]: connector(9, [APP]) }],
  ["the connector has just closed them", [from(APP, 9)], { [ROUTER]: connector(0, [APP], 9) }],
  ["they are newer than the connector's report", [from(APP, 9, 0)], { [ROUTER]: connector(0, [APP]) }],
  [
    "the primary's connector uses the loopback interface",
    [from(DB1, 4), from("127.0.0.1", 4)],
    { [ROUTER]: connector(0, [APP]), db1: connector(4, [DB1]) },
  ],
  [
    "containers on two hosts have the same address",
    [from(APP, 4), from(OTHER, 4)],
    { [ROUTER]: connector(4, [APP]), db1: connector(4, [APP]) },
  ],
  [
    "a connector has send_proxy, or is older",
    [from(SOCKET, 5), from(OTHER, 5)],
    { [ROUTER]: connector(0, [APP]), db2: connector(0, null) },
  ],
])("reports no sessions as bypassing the connectors if %s", (_, clients, connectors) => {
  expect(named(clusterWith(clients, connectors))).toEqual([]);
});

test("an outdated or missing report from a connector does not cause sessions to be reported as bypassing the connectors", () => {
  const connectors = { [ROUTER]: connector(0, [APP]), db1: connector(0, [DB1]) };
  const cluster = clusterWith([from(SOCKET, 1), from(OTHER, 2)], connectors);
  expect(named(cluster)).toHaveLength(2);
  live(cluster, 3_000, { silent: [ROUTER] });
  expect(named(cluster)).toEqual(["1 session on the Unix socket (user=app)"]);
  restartCoordinator(cluster);
  live(cluster, 1_000, { silent: [ROUTER] });
  expect(named(cluster)).toEqual([]);
});

test("a switch warns once of sessions that bypass the connectors, and continues", () => {
  const cluster = clusterWith([from(SOCKET, 2)], { [ROUTER]: connector(0, [APP]) });
  const told = listen(cluster);
  ask(cluster, { kind: "switch", to: "db2" });
  liveUntil(cluster, () => cluster.state.durable.plan === null);
  expect(reasonsOf(told, "direct-sessions")).toMatchObject([{ member: "db1", sessions: [{ address: "", count: 2 }] }]);
  expect(endOf(told, "switch")).toBe("succeeded");
});

test("the warning about sessions that bypass the connectors replaces control characters in user names", () => {
  const directSessions = [{ address: "", users: "a\u001B[2J\n", count: 1, total: 1 }];
  expect(describeDirectSessions({ primary: "db1", directSessions })[0]?.detail).toContain("(user=a?[2J?)");
});
