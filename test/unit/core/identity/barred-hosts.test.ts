/** Hosts whose last token was revoked, or that were removed. Spec: TOKEN-5 */
import { expect, test } from "vitest";
import type { HostChange } from "#shared/domain/host-change.ts";
import { listProblems } from "#shared/core/cluster/problems/problems.ts";
import {
  ask,
  type Cluster,
  endedPatch,
  phaseOf,
  poll,
  releasedPatch,
  REPLICAS,
  ROUTER,
  runningCluster,
  send,
  WAIT_MS,
} from "../builders.ts";
import { refusalOf, routeOf } from "../listening.ts";
import { killServer, live, liveUntil } from "../living.ts";

function change(cluster: Cluster, how: HostChange): void {
  send(cluster, { kind: "hosts", change: how, by: "operator" });
}

function changed(how: HostChange): Cluster {
  const cluster = runningCluster();
  live(cluster, 2_000);
  change(cluster, how);
  return cluster;
}

function barredAt(cluster: Cluster, host: string) {
  const { answer } = poll(cluster, host);
  if (answer.kind !== "reply") throw new Error(`${host} is refused`);
  return answer.reply.barred;
}

test("a primary whose token is revoked loses its routes at once, and is replaced when its lease expires", () => {
  const cluster = changed({ kind: "bar-host", name: "db1" });
  expect(barredAt(cluster, "db2")).toEqual(["db1"]);
  expect(routeOf(cluster, "read-write")).toMatchObject({ target: null, validMs: 0 });
  expect(listProblems(cluster.state)).toMatchObject([{ member: "db1", code: "token-revoked", severity: "critical" }]);
  live(cluster, WAIT_MS + 2_000, { silent: ["db1"] });
  expect(phaseOf(cluster)).toMatchObject({ kind: "reigning", primary: "db2", proof: "expired", opened: true });
});

test("a primary whose token was revoked stays the primary if its agent polls with a new token in time", () => {
  const cluster = changed({ kind: "bar-host", name: "db1" });
  expect(barredAt(cluster, "db1")).toBeUndefined();
  expect(routeOf(cluster, "read-write").target?.member).toBe("db1");
  expect(listProblems(cluster.state)).toEqual([]);
});

test("a replica with a revoked token gets no read-only clients, and is not elected on its last report", () => {
  const cluster = changed({ kind: "bar-host", name: "db2" });
  expect(routeOf(cluster, "read-only").targets.map(({ member }) => member)).toEqual(["db3", "db4"]);
  killServer(cluster, "db1");
  liveUntil(cluster, () => cluster.state.durable.epoch === 2, { silent: ["db2"] });
  expect(phaseOf(cluster)).toMatchObject({ primary: "db3" });
});

test("a replica is not elected on a final position that it reported before its token was revoked", () => {
  const cluster = runningCluster();
  live(cluster, 2_000);
  for (const host of REPLICAS) poll(cluster, host, endedPatch("db1"));
  change(cluster, { kind: "bar-host", name: "db2" });
  poll(cluster, "db1", releasedPatch(1));
  liveUntil(cluster, () => cluster.state.durable.epoch === 2, { silent: ["db2"] });
  expect(phaseOf(cluster)).toMatchObject({ primary: "db3" });
});

test("a switch to a replica with a revoked token is refused", () => {
  const cluster = changed({ kind: "bar-host", name: "db2" });
  expect(refusalOf(ask(cluster, { kind: "switch", to: "db2" }))).toBe("target-not-eligible");
});

test("after a host with only a connector is removed, the primary's agent is told to refuse it, and no problem is listed", () => {
  const cluster = changed({ kind: "remove-router", name: ROUTER });
  expect(barredAt(cluster, "db1")).toEqual([ROUTER]);
  expect(listProblems(cluster.state)).toEqual([]);
});

test("a primary with a revoked token is listed as token-revoked, not as a stopped agent", () => {
  const cluster = changed({ kind: "bar-host", name: "db1" });
  live(cluster, 3_500, { silent: ["db1"] });
  expect(listProblems(cluster.state).map(({ code }) => code)).toEqual(["token-revoked"]);
});
