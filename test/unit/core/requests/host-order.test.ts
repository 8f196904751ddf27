/** A host stops or starts its server's service. */
import { expect, test } from "vitest";
import { listProblems } from "#shared/core/cluster/problems/problems.ts";
import { ask, poll, REPLICAS, runningCluster, STOPPED, type Cluster } from "../builders.ts";
import { givenTo, listen, reasonsOf } from "../listening.ts";
import { failing, killServer, live, liveUntil, say, serverOf } from "../living.ts";

function mayStop(cluster: Cluster, host: string): boolean {
  const { answer } = poll(cluster, host);
  return answer.kind === "reply" && answer.reply.mayStop === true;
}

function stopping(...hosts: string[]): Cluster {
  const cluster = runningCluster();
  live(cluster, 1_500);
  for (const host of hosts) say(cluster, host, { hostOrder: "stop" });
  return cluster;
}

const isAtRest = ({ state }: Cluster) => state.durable.operation === null;

// Spec: SERVICE-1, SERVICE-2
test.each(["automatic", "manual"] as const)(
  "under the policy %s, stopping the primary's host first switches to a host that stays up",
  (policy) => {
    const cluster = stopping("db2", "db3");
    ask(cluster, { kind: "set-policy", policy });
    live(cluster, 100);
    const told = listen(cluster);
    say(cluster, "db1", { hostOrder: "stop" });
    expect(mayStop(cluster, "db1")).toBe(false);
    liveUntil(cluster, () => isAtRest(cluster));
    expect(mayStop(cluster, "db1")).toBe(true);
    expect(reasonsOf(told, "operator-command")).toMatchObject([{ command: "switch", by: "host:db1" }]);
    expect(reasonsOf(told, "switch-completed")).toMatchObject([{ member: "db4" }]);
    live(cluster, 5_000);
    expect(serverOf(cluster, "db1").report).toEqual(STOPPED);
    expect(cluster.state.durable.failoversWallMs).toEqual([]);
    expect(listProblems(cluster.state)).toContainEqual(
      expect.objectContaining({ code: "stopped-by-host", member: "db1" }),
    );
    expect(ask(cluster, { kind: "datasource-recover", member: "db1" }).answer).toMatchObject({
      refusal: { detail: expect.stringContaining("systemctl start") },
    });
  },
);

test("a host that is shutting down may stop its primary after two switches have failed, and the failover does not count against the limit", () => {
  const cluster = stopping("db1");
  const told = listen(cluster);
  live(cluster, 5_000, { obey: (_host, command) => (command.kind === "prepare" ? failing(command) : undefined) });
  expect(reasonsOf(told, "switch-rolled-back")).toHaveLength(2);
  expect(mayStop(cluster, "db1")).toBe(true);
  killServer(cluster, "db1");
  liveUntil(cluster, () => reasonsOf(told, "failover-completed").length > 0);
  expect(reasonsOf(told, "failover-started")).toMatchObject([{ cause: "stopped-by-host" }]);
  expect(cluster.state.durable.failoversWallMs).toEqual([]);
});

test("if all hosts shut down, the primary's host may stop its server at once, and no stopped server is restarted", () => {
  const cluster = stopping(...REPLICAS);
  live(cluster, 100);
  say(cluster, "db1", { hostOrder: "stop" });
  expect(mayStop(cluster, "db1")).toBe(true);
  const told = listen(cluster);
  for (const host of ["db1", "db2"]) killServer(cluster, host);
  live(cluster, 60_000);
  expect(cluster.state.durable.phase.kind).toBe("vacant");
  expect(["db1", ...REPLICAS].flatMap((host) => givenTo(told, host))).toEqual([]);
});

// Spec: CHOOSE-7
test("stopping and starting all members does not count against the limit on failovers, but a later crash does", () => {
  const cluster = stopping(...REPLICAS);
  live(cluster, 100);
  say(cluster, "db1", { hostOrder: "stop" });
  for (const host of [...REPLICAS, "db1"]) killServer(cluster, host);
  live(cluster, 60_000);
  expect(cluster.state.durable.phase.kind).toBe("vacant");
  for (const host of ["db1", ...REPLICAS]) say(cluster, host, { hostOrder: "start" });
  live(cluster, 30_000);
  expect(cluster.state.durable).toMatchObject({ epoch: 2, phase: { opened: true }, failoversWallMs: [] });
  killServer(cluster, cluster.state.durable.reigns.at(-1)?.member ?? "");
  live(cluster, 5_000);
  expect(cluster.state.durable.failoversWallMs).toHaveLength(1);
});

// Spec: SERVICE-3
test("in MAINTENANCE the primary's host may shut down without a switch, and a stopped replica is started when its host's service starts", () => {
  const cluster = stopping();
  ask(cluster, { kind: "set-policy", policy: "maintenance" });
  say(cluster, "db1", { hostOrder: "stop" });
  expect(mayStop(cluster, "db1")).toBe(true);
  killServer(cluster, "db2");
  live(cluster, 5_000);
  expect(serverOf(cluster, "db2").report).toEqual(STOPPED);
  say(cluster, "db2", { hostOrder: "start" });
  live(cluster, 500);
  expect(serverOf(cluster, "db2").report.state).toBe("running");
});
