/** A primary that has transactions which it never logged, as after the load of a dump. Spec: CHOOSE-6 */
import { describe, expect, test } from "vitest";
import { computeOutlook } from "#shared/core/cluster/problems/outlook.ts";
import { listProblems } from "#shared/core/cluster/problems/problems.ts";
import { UNKNOWN_HEALTH } from "#shared/domain/messages.ts";
import { ask, type Cluster, phaseOf, REPLICAS, runningCluster } from "./builders.ts";
import { listen, reasonsOf } from "./listening.ts";
import { killServer, live, say } from "./living.ts";
import { synchronous } from "./synchronous.ts";

const UNLOGGED = 5;

function load(cluster: Cluster): Cluster {
  live(cluster, 2_000);
  for (const host of REPLICAS) say(cluster, host, { server: { health: { ...UNKNOWN_HEALTH, unlogged: UNLOGGED } } });
  live(cluster, 2_000);
  return cluster;
}

test("the remedy for unlogged transactions sets async durability temporarily if sync durability would block `provision`", () => {
  const cluster = load(synchronous());
  const commandsOf = () => listProblems(cluster.state).find(({ code }) => code === "unlogged-transactions")?.commands;
  expect(commandsOf()).toEqual(["datasource db2 provision"]);
  live(cluster, 30_000, { silent: REPLICAS.filter((name) => name !== "db2") });
  expect(commandsOf()).toEqual(["set durability async", "datasource db2 provision", "set durability sync 1"]);
});

describe.each([
  ["asynchronous", runningCluster, "loss-exceeds-limit"],
  ["synchronous", () => synchronous(), "commits-missing"],
])("unlogged transactions on the primary, under %s durability,", (_, make, outage) => {
  test("are listed as one problem", () => {
    const { state } = load(make());
    expect(listProblems(state).filter(({ code }) => code === "unlogged-transactions")).toMatchObject([
      { member: "db1", facts: { count: UNLOGGED, lacking: REPLICAS } },
    ]);
    expect(computeOutlook(state, []).detail).toMatch(/transactions that (db1|it) has not logged/);
  });

  test("cause a switch to be refused", () => {
    const cluster = load(make());
    for (const to of [null, "db2"])
      expect(JSON.stringify(ask(cluster, { kind: "switch", to }))).toContain("has not logged");
  });

  test("block an automatic failover, and a manual one reports them as lost", () => {
    const cluster = load(make());
    const told = listen(cluster);
    killServer(cluster, "db1");
    const staysDown = { obey: (host: string) => (host === "db1" ? {} : undefined) };
    live(cluster, 5_000, staysDown);
    expect(phaseOf(cluster)).toMatchObject({ kind: "vacant", code: outage });
    expect(listProblems(cluster.state)[0]?.detail).toMatch(/transactions that (db1|it) has not logged/);
    ask(cluster, { kind: "failover", to: null, acceptLoss: outage === "commits-missing" });
    live(cluster, 5_000, staysDown);
    expect(phaseOf(cluster)).toMatchObject({ kind: "reigning", epoch: 2 });
    expect(reasonsOf(told, "possible-loss").at(-1)).toMatchObject({ bytes: UNLOGGED });
    expect(reasonsOf(told, "possible-loss").at(-1)).not.toHaveProperty("isUnacknowledged");
    expect(cluster.state.durable.reigns.at(-1)).not.toHaveProperty("isLossless");
  });
});
