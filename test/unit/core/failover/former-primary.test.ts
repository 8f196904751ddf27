/** What becomes of a former primary when another member has taken over. Spec: STATE-4 */
import { describe, expect, test } from "vitest";
import { hasDiverged, activePrimary } from "#shared/core/cluster/members/datasources.ts";
import type { Command } from "#shared/domain/messages.ts";
import { ask, IN_RECOVERY, runningCluster, setDurable, STOPPED, type Cluster } from "../builders.ts";
import { listen, reasonsOf, refusalOf } from "../listening.ts";
import { further, killServer, live, liveUntil, say, serverOf } from "../living.ts";

/** db1's server was stopped in good order, by a package upgrade; all that it wrote had been sent. */
function stopInOrder(cluster: Cluster): void {
  const { position } = serverOf(cluster, "db1");
  if (!position) throw new Error("db1 has no position");
  killServer(cluster, "db1");
  say(cluster, "db1", { server: { report: STOPPED, position, shutdownLsn: position.lsn } });
  for (const host of ["db2", "db3", "db4"]) {
    const end = { ...position, lsn: further(position.lsn, 0x80) };
    say(cluster, host, { server: { position: end, receiver: { state: "ended", upstream: "db1" } } });
  }
}

describe("a former primary", () => {
  test("that was shut down cleanly rejoins as a replica automatically", () => {
    const cluster = runningCluster();
    stopInOrder(cluster);
    live(cluster, 5_000);
    expect(activePrimary(cluster.state)).toBe("db2");
    expect(cluster.state.durable.members["db1"]).toMatchObject({ role: "replica", state: "online" });
  });

  test("that crashed stays SHUNNED until it is recovered", () => {
    const cluster = runningCluster();
    killServer(cluster, "db1");
    live(cluster, 30_000);
    expect(cluster.state.durable.members["db1"]).toMatchObject({
      state: "shunned",
      reason: { kind: "failed-over-to", to: "db2" },
    });
  });

  test("that an operator failed stays SHUNNED, even after a clean shutdown", () => {
    const cluster = runningCluster();
    ask(cluster, { kind: "datasource-fail", member: "db1" });
    live(cluster, 30_000);
    expect(cluster.state.durable.members["db1"]).toMatchObject({ state: "shunned" });
  });
});

// Spec: CHOOSE-2
test("replicas do not count as diverged when a crashed MariaDB primary with writes of its own becomes the primary again", () => {
  const cluster = runningCluster();
  const hosts = ["db1", "db2", "db3", "db4"];
  for (const host of hosts) {
    const { position } = serverOf(cluster, host);
    say(cluster, host, { server: { engine: "mariadb", position: position && { ...position, engine: "mariadb" } } });
  }
  ask(cluster, { kind: "set-policy", policy: "manual" });
  killServer(cluster, "db1");
  live(cluster, 1_000);
  for (const host of ["db2", "db3", "db4"]) say(cluster, host, { server: { receiver: { state: "none" } } });
  const { position } = serverOf(cluster, "db1");
  say(cluster, "db1", { server: { report: IN_RECOVERY, position: position && { ...position, own: "0-1-99" } } });
  live(cluster, 1_000);
  // The replicas are not repointed yet when the new reign is seen open.
  const obey = (host: string, { kind }: Command) => (host !== "db1" && kind === "follow" ? {} : undefined);
  ask(cluster, { kind: "datasource-recover", member: "db1" });
  liveUntil(cluster, () => activePrimary(cluster.state) === "db1", { obey });
  live(cluster, 1_000, { obey });
  for (const host of ["db2", "db3", "db4"]) expect(hasDiverged(cluster.state, host)).toBe(false);
});

describe("with auto_rejoin", () => {
  test("a crashed primary is recovered as a replica without an operator", () => {
    const cluster = runningCluster();
    setDurable(cluster, { settings: { ...cluster.state.durable.settings, autoRejoin: true } });
    const told = listen(cluster);
    killServer(cluster, "db1");
    live(cluster, 50);
    liveUntil(cluster, () => cluster.state.durable.members["db1"]?.state === "online");
    expect(cluster.state.durable.members["db1"]).toMatchObject({ role: "replica" });
    expect(reasonsOf(told, "recovery-completed")).toMatchObject([{ member: "db1" }]);
    expect(reasonsOf(told, "operator-command")).toEqual([]);
  });

  test("a stopped former primary whose log position is unknown is started, so that the position can be read", () => {
    const cluster = runningCluster();
    killServer(cluster, "db1");
    live(cluster, 2_000);
    say(cluster, "db1", { server: { position: null, isWhole: false } });
    live(cluster, 50);
    const told = listen(cluster);
    setDurable(cluster, { settings: { ...cluster.state.durable.settings, autoRejoin: true } });
    live(cluster, 1_000);
    expect(reasonsOf(told, "command-issued")).toMatchObject([{ member: "db1", command: "start" }]);
  });

  test("an operator's command takes precedence over an automatic recovery", () => {
    const cluster = runningCluster();
    setDurable(cluster, { settings: { ...cluster.state.durable.settings, autoRejoin: true } });
    killServer(cluster, "db1");
    const never = { obey: (host: string, { kind }: Command) => (host === "db1" && kind === "follow" ? {} : undefined) };
    live(cluster, 2_000, never);
    expect(cluster.state.durable.operation).toMatchObject({ kind: "datasource-recover", requestedBy: "automatic" });
    expect(refusalOf(ask(cluster, { kind: "datasource-shun", member: "db3" }))).toBe("accepted");
    expect(cluster.state.durable.members["db3"]).toMatchObject({ state: "shunned" });
    liveUntil(cluster, () => cluster.state.durable.members["db1"]?.state === "online");
  });

  test("entering MAINTENANCE stops an automatic recovery", () => {
    const cluster = runningCluster();
    setDurable(cluster, { settings: { ...cluster.state.durable.settings, autoRejoin: true } });
    killServer(cluster, "db1");
    live(cluster, 1_000, { obey: (host) => (host === "db1" ? {} : undefined) });
    expect(cluster.state.durable.plan).toMatchObject({ kind: "recover", member: "db1" });
    ask(cluster, { kind: "set-policy", policy: "maintenance" });
    expect(cluster.state.durable.plan).toBeNull();
  });

  test("a member with diverged writes is not recovered automatically", () => {
    const cluster = runningCluster();
    setDurable(cluster, { settings: { ...cluster.state.durable.settings, autoRejoin: true } });
    killServer(cluster, "db1");
    live(cluster, 50);
    const { position } = serverOf(cluster, "db1");
    say(cluster, "db1", { server: { position: position && { ...position, lsn: further(position.lsn, 0x1000) } } });
    const told = listen(cluster);
    live(cluster, 30_000);
    expect(reasonsOf(told, "recovery-started")).toEqual([]);
    expect(cluster.state.durable.members["db1"]).toMatchObject({ state: "shunned" });
  });

  test("a member is not recovered if an operator shunned it, or if the policy is not AUTOMATIC", () => {
    const cluster = runningCluster();
    setDurable(cluster, { settings: { ...cluster.state.durable.settings, autoRejoin: true } });
    ask(cluster, { kind: "datasource-shun", member: "db3" });
    live(cluster, 30_000);
    expect(cluster.state.durable.members["db3"]).toMatchObject({ reason: { kind: "manually-shunned" } });
    setDurable(cluster, { settings: { ...cluster.state.durable.settings, autoRejoin: false } });
    killServer(cluster, "db1");
    live(cluster, 1_000);
    ask(cluster, { kind: "set-policy", policy: "manual" });
    setDurable(cluster, { settings: { ...cluster.state.durable.settings, autoRejoin: true } });
    live(cluster, 30_000);
    expect(cluster.state.durable.members["db1"]).toMatchObject({ state: "shunned" });
  });
});
