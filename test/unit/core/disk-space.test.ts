/** What follows a full disk: the next start, and the report of lost writes. Spec: FENCE-10, LOSS-1 */
import { expect, test } from "vitest";
import { activePrimary } from "#shared/core/cluster/members/datasources.ts";
import { listProblems } from "#shared/core/cluster/problems/problems.ts";
import { UNKNOWN_HEALTH } from "#shared/domain/messages.ts";
import { ask, type Cluster, runningCluster } from "./builders.ts";
import { endOf, listen } from "./listening.ts";
import { failing, further, killServer, live, liveUntil, say, serverOf } from "./living.ts";
import { round, synchronous } from "./synchronous.ts";

const FULL = {
  ...UNKNOWN_HEALTH,
  wasDiskFull: true,
  troubles: [{ code: "disk-full" as const, detail: "/var/lib/mysql" }],
};
const FREED = { ...UNKNOWN_HEALTH, wasDiskFull: true };

test("a server that failed to start because its disk was full is started again as soon as the disk has room", () => {
  const cluster = runningCluster();
  const fault = {
    obey: (host: string, command: Parameters<typeof failing>[0]) => (host === "db2" ? failing(command) : undefined),
  };
  killServer(cluster, "db2");
  say(cluster, "db2", { server: { health: FULL } });
  liveUntil(cluster, () => cluster.state.live.restarts["db2"]?.attempts === 5, fault);
  live(cluster, 1_000, fault);
  const { commands } = listen(cluster);
  live(cluster, 5_000, fault);
  expect(commands).toEqual([]);
  say(cluster, "db2", { server: { health: FREED } });
  live(cluster, 3_000, fault);
  expect(commands).toContainEqual({ host: "db2", command: expect.objectContaining({ kind: "start" }) });
});

/** The primary reports a commit that no replica has, and ends on its full disk. Its files may hold that commit. */
function lossAfterFailover({ isInFiles }: { isInFiles: boolean }) {
  const cluster: Cluster = runningCluster();
  const { position } = serverOf(cluster, "db1");
  const ahead = position && { ...position, lsn: further(position.lsn, 0x1000) };
  for (const host of ["db2", "db3", "db4"]) say(cluster, host, { server: { receiver: { state: "none" } } });
  say(cluster, "db1", { server: { position: ahead, health: FULL } });
  killServer(cluster, "db1");
  say(cluster, "db1", { server: { isWhole: false } });
  liveUntil(cluster, () => (activePrimary(cluster.state) ?? "db1") !== "db1");
  say(cluster, "db1", { server: { position: isInFiles ? ahead : position, isWhole: true } });
  live(cluster, 1_000);
  return listProblems(cluster.state).find(({ code }) => code === "writes-lost");
}

test("after a failover, a commit that waited for disk space is reported as lost only if it reached the old primary's log files", () => {
  expect(lossAfterFailover({ isInFiles: false })).toBeUndefined();
  expect(lossAfterFailover({ isInFiles: true })).toMatchObject({ severity: "critical" });
});

test.each(["db1", "db2"])(
  "a recovery of db2 does not time out while MySQL on %s may still be sleeping because its disk was full",
  (sleeper) => {
    const cluster = runningCluster();
    const told = listen(cluster);
    const fault = { obey: () => ({}) };
    say(cluster, "db2", { server: { engine: "mysql", receiver: { state: "none" } } });
    say(cluster, sleeper, { server: { health: FREED } });
    liveUntil(cluster, () => cluster.state.durable.members["db2"]?.state === "failed", fault);
    ask(cluster, { kind: "datasource-recover", member: "db2" });
    live(cluster, 35_000, fault);
    expect(endOf(told, "datasource-recover")).toBe("running");
    say(cluster, sleeper, { server: { health: UNKNOWN_HEALTH } });
    live(cluster, 31_000, fault);
    expect(endOf(told, "datasource-recover")).toBe("does-not-stream");
  },
);

test("a commit that hangs on the primary's disk is listed as a problem even while commits also wait for missing replicas", () => {
  const cluster = synchronous();
  round(cluster);
  for (const host of ["db2", "db3", "db4"]) say(cluster, host, { server: { receiver: { state: "none" } } });
  say(cluster, "db1", { server: { health: { ...FREED, commitWaitMs: 3_000 } } });
  live(cluster, 200, { obey: () => ({}) });
  const codes = listProblems(cluster.state).map(({ code }) => code);
  expect(codes.slice(0, 2)).toEqual(["commits-wait", "commit-stalled"]);
});
