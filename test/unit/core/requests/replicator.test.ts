/** `replicator M offline` and `online`. Spec: REPLICATOR-1, REPLICATOR-2 */
import { expect, test } from "vitest";
import { activePrimary } from "#shared/core/cluster/members/datasources.ts";
import { isReadable } from "#shared/core/cluster/reply/orders.ts";
import { member, newContext } from "#shared/core/cluster/state/context.ts";
import { newLiveState, type OperatorRequest } from "#shared/core/cluster/state/state.ts";
import { buildStatus } from "#shared/core/cluster/views/status.ts";
import { buildVoucher } from "#shared/core/cluster/state/voucher.ts";
import { PROTOCOL_VERSION } from "#shared/domain/version.ts";
import { parseVoucher, serializeVoucher } from "#shared/domain/voucher.ts";
import { ask, type Cluster, position, runningCluster, setDurable } from "../builders.ts";
import { killServer, live, liveUntil, say, serverOf } from "../living.ts";
import { round, setsOf, synchronous } from "../synchronous.ts";

const OFFLINE = { kind: "replicator-offline", member: "db2" } as const;
const ONLINE = { kind: "replicator-online", member: "db2" } as const;

const viewOf = ({ state }: Cluster) =>
  buildStatus(state, "coordinator").datasources.find((each) => each.member === "db2");
const receiverOf = (cluster: Cluster) => serverOf(cluster, "db2").receiver;

function refusalOf(cluster: Cluster, request: OperatorRequest, force = false): string | null {
  const { answer } = ask(cluster, request, { force });
  return answer.kind === "refused" ? answer.refusal.detail : null;
}

function confirmElectorate(cluster: Cluster): void {
  say(cluster, "db1", { electorateVersion: cluster.state.durable.electorate.version });
}

function stopped(cluster = runningCluster()): Cluster {
  live(cluster, 1_000);
  expect(refusalOf(cluster, OFFLINE)).toBeNull();
  confirmElectorate(cluster);
  liveUntil(cluster, () => viewOf(cluster)?.replicator.order === "offline");
  return cluster;
}

test("`replicator offline` stops a replica's replication only after the primary has confirmed that this replica is no longer electable", () => {
  const cluster = runningCluster();
  ask(cluster, OFFLINE);
  live(cluster, 3_000);
  expect(cluster.state.durable.electorate.members).not.toContain("db2");
  expect(viewOf(cluster)?.replicator).toMatchObject({ state: "online", order: "stopping" });
  confirmElectorate(cluster);
  live(cluster, 200);
  expect(viewOf(cluster)?.replicator).toMatchObject({ state: "offline", order: "offline" });
});

test("a replica whose replication an operator has stopped stays ONLINE, gets no readers, and is not restarted in AUTOMATIC", () => {
  const cluster = runningCluster();
  setDurable(cluster, { settings: { ...cluster.state.durable.settings, autoRejoin: true } });
  stopped(cluster);
  const ctx = newContext(cluster.state);
  expect(isReadable(ctx, member(ctx, "db2"))).toBe(false);
  say(cluster, "db1", { server: { position: position("0/9000100") } });
  live(cluster, 30_000);
  expect(viewOf(cluster)).toMatchObject({ state: "online", status: "diminished", replicator: { state: "offline" } });
  expect(viewOf(cluster)?.latencyMs).toBeGreaterThan(25_000);
  expect(buildStatus(cluster.state, "coordinator").problems.map(({ code }) => code)).toEqual(["replicator-offline"]);

  const { events } = ask(cluster, ONLINE);
  expect(events.map(({ kind }) => kind)).not.toContain("datasource-changed");
  expect(cluster.state.durable.electorate.members).not.toContain("db2");
  live(cluster, 500);
  expect(viewOf(cluster)).toMatchObject({ state: "online", status: "ok", latencyMs: 0 });
  expect(cluster.state.durable.electorate.members).toContain("db2");
});

test("replication that `replicator offline` has stopped is stopped again if somebody starts it by hand", () => {
  const cluster = stopped();
  say(cluster, "db2", { server: { receiver: { state: "streaming", upstream: "db1" } } });
  live(cluster, 3_000);
  expect(receiverOf(cluster).state).toBe("frozen");
});

test("a failover skips a replica that is in `replicator offline`, and `replicator online` makes it follow the new primary", () => {
  const cluster = stopped();
  expect(refusalOf(cluster, { kind: "switch", to: "db2" })).toContain("`replicator db2 online` first");
  say(cluster, "db2", { protocol: PROTOCOL_VERSION });
  live(cluster, 100);
  expect(refusalOf(cluster, { kind: "restart", onlyPending: false })).toContain("`replicator db2 online` first");
  killServer(cluster, "db1");
  liveUntil(cluster, () => activePrimary(cluster.state) === "db3");
  live(cluster, 5_000);
  expect(receiverOf(cluster).state).toBe("frozen");
  ask(cluster, ONLINE);
  live(cluster, 500);
  expect(receiverOf(cluster)).toEqual({ state: "streaming", upstream: "db3" });
});

test("without a primary, `replicator online` makes the replica electable again", () => {
  const cluster = stopped();
  ask(cluster, { kind: "set-policy", policy: "manual" });
  killServer(cluster, "db1");
  live(cluster, 500);
  expect(refusalOf(cluster, { kind: "failover", to: "db2" })).toContain("an operator has stopped its replication");
  expect(refusalOf(cluster, ONLINE)).toBeNull();
  expect(refusalOf(cluster, { kind: "failover", to: "db2" })).toBeNull();
  liveUntil(cluster, () => activePrimary(cluster.state) === "db2");
});

test("replication on a SHUNNED replica can be stopped and started, and the replica stays SHUNNED", () => {
  const cluster = runningCluster();
  ask(cluster, { kind: "datasource-shun", member: "db2" });
  ask(stopped(cluster), ONLINE);
  live(cluster, 500);
  expect(viewOf(cluster)?.state).toBe("shunned");
  expect(viewOf(cluster)?.replicator).toEqual({ role: "replica", state: "online", upstream: "db1" });
});

test("`datasource recover` restarts replication that `replicator offline` has stopped", () => {
  const cluster = stopped();
  expect(refusalOf(cluster, { kind: "datasource-recover", member: "db2" })).toBeNull();
  liveUntil(cluster, () => cluster.state.durable.operation === null);
  expect(viewOf(cluster)?.replicator).toEqual({ role: "replica", state: "online", upstream: "db1" });
});

test("`replicator offline` ends a replica's duty to acknowledge commits, and needs force if too few replicas would remain", () => {
  const cluster = synchronous({ k: 2 });
  const settle = () => Array.from({ length: 6 }, () => round(cluster));
  settle();
  expect(refusalOf(cluster, OFFLINE)).toBeNull();
  settle();
  expect(setsOf(cluster)).toEqual([{ k: 2, members: ["db3", "db4"], isTaken: true }]);
  expect(refusalOf(cluster, { ...OFFLINE, member: "db3" })).toContain("waits for 2 replicas");
  expect(refusalOf(cluster, { ...OFFLINE, member: "db3" }, true)).toBeNull();
});

test("`offline` is refused for the primary and a stopped server, and `online` of a running replicator changes nothing", () => {
  const cluster = runningCluster();
  expect(refusalOf(cluster, { ...OFFLINE, member: "db1" })).toContain("is the primary");
  const { members } = cluster.state.durable;
  expect([refusalOf(cluster, ONLINE), refusalOf(cluster, { ...ONLINE, member: "db1" })]).toEqual([null, null]);
  expect(cluster.state.durable.members).toEqual(members);
  killServer(cluster, "db2");
  live(cluster, 100);
  expect(refusalOf(cluster, OFFLINE)).toContain("does not run as a replica");
});

test("a coordinator restored from before `replicator offline` keeps the replicator stopped", () => {
  const cluster = runningCluster();
  const { durable, lease } = cluster.state;
  const voucher = buildVoucher(stopped(cluster).state.durable);
  expect(parseVoucher(serializeVoucher(voucher))).toEqual({ ...voucher, stopped: ["db2"] });
  live(cluster, 200);
  cluster.state = { durable, lease, live: newLiveState(1, cluster.atMs) };
  cluster.atMs = 0;
  live(cluster, 5_000);
  expect(cluster.state.durable.restoration).toEqual({ kind: "unconfirmed" });
  expect(receiverOf(cluster).state).toBe("frozen");
  expect(viewOf(cluster)?.replicator.order).toBe("offline");
});
