/** A MariaDB dataservice whose members all have a second GTID domain, and so no position. */
import { describe, expect, test } from "vitest";
import { listProblems } from "#shared/core/cluster/problems/problems.ts";
import { UNKNOWN_HEALTH } from "#shared/domain/messages.ts";
import { ask, type Cluster, phaseOf, REPLICAS, runningCluster } from "./builders.ts";
import { killServer, live, say } from "./living.ts";
import { synchronous } from "./synchronous.ts";

const health = {
  ...UNKNOWN_HEALTH,
  troubles: [{ code: "several-domains" as const, detail: "it has GTID domains 0 and 7" }],
};

function write(cluster: Cluster): Cluster {
  live(cluster, 2_000);
  for (const host of ["db1", ...REPLICAS]) say(cluster, host, { server: { position: null, health } });
  live(cluster, 2_000);
  return cluster;
}

describe.each([
  ["asynchronous", runningCluster],
  ["synchronous", () => synchronous()],
])("several GTID domains under %s durability", (_, make) => {
  test("are listed as a problem of the primary, and named when a switch is refused", () => {
    const cluster = write(make());
    expect(listProblems(cluster.state).filter(({ code }) => code === "several-domains")).toMatchObject([
      { member: "db1" },
    ]);
    expect(JSON.stringify(ask(cluster, { kind: "switch", to: null }))).toContain("several GTID domains");
  });

  test("are named as the reason why a failover finds no candidate, before and after its timeout", () => {
    const cluster = write(make());
    killServer(cluster, "db1");
    for (const [kind, ms] of [
      ["collecting", 5_000],
      ["vacant", cluster.state.durable.settings.failoverMs],
    ] as const) {
      live(cluster, ms, { obey: () => ({}) });
      expect(phaseOf(cluster).kind).toBe(kind);
      const [problem] = listProblems(cluster.state);
      expect(problem?.detail).toContain("cannot take over with several GTID domains");
      expect(problem?.remedy).toContain("only on those that have the most");
    }
  });
});

test("a switch skips a replica with its own GTID domain, and is refused if that replica is the named target", () => {
  const cluster = runningCluster();
  const trouble = { code: "gtid-domain-id" as const, detail: "gtid_domain_id is 2", remedy: "Set it to 0." };
  say(cluster, "db2", { server: { health: { ...UNKNOWN_HEALTH, troubles: [trouble] } } });
  live(cluster, 2_000);
  expect(JSON.stringify(ask(cluster, { kind: "switch", to: "db2" }).answer)).toContain("is 2. Set it to 0.");
  ask(cluster, { kind: "switch", to: null });
  expect(cluster.state.durable.plan).toMatchObject({ target: "db3" });
});
