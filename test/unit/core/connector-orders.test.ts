/** What operators order for connectors, and replicas that are drained. */
import { describe, expect, test } from "vitest";
import { step } from "#shared/core/cluster/step.ts";
import { listProblems } from "#shared/core/cluster/problems/problems.ts";
import type { ClusterStep, OperatorRequest } from "#shared/core/cluster/state/state.ts";
import type { ConnectorOrder, ConnectorReport, Reply, Route } from "#shared/domain/messages.ts";
import { ask, poll, runningCluster, type Cluster } from "./builders.ts";
import { live, liveUntil, say } from "./living.ts";

/** The connector's agent is of the present version. */
function healthy(): Cluster {
  const cluster = runningCluster();
  live(cluster, 2_000);
  return cluster;
}

function order(cluster: Cluster, name: string, to: ConnectorOrder): ClusterStep["answer"] {
  const change = { kind: "order-connector", name, order: to } as const;
  const event = { kind: "hosts", at: cluster.atMs, wallMs: cluster.atMs, change, by: "operator" } as const;
  const result = step(cluster.state, event);
  cluster.state = result.state;
  return result.answer;
}

function replyTo(cluster: Cluster): Pick<Reply, "connector" | "routes"> {
  const { answer } = poll(cluster, "app1");
  if (answer.kind !== "reply") throw new Error(`app1 got ${answer.kind}`);
  return answer.reply;
}

function readersOf(routes: readonly Route[]): string[] {
  return routes.flatMap((route) => (route.service === "read-only" ? route.targets.map(({ member }) => member) : []));
}

// Spec: ROUTER-1
describe("a connector", () => {
  test("that an operator has set offline is told so in poll replies, and is listed as a problem until it is set online", () => {
    const cluster = healthy();
    expect(replyTo(cluster).connector).toBeUndefined();
    expect(order(cluster, "app1", "offline")).toEqual({ kind: "none" });
    expect(replyTo(cluster).connector).toEqual({ order: "offline", draining: [] });
    expect(listProblems(cluster.state)).toMatchObject([
      { code: "connector-offline", remedy: "Run `router app1 online`." },
    ]);
    order(cluster, "app1", "online");
    expect(replyTo(cluster).connector).toBeUndefined();
    expect(listProblems(cluster.state)).toEqual([]);
  });

  test("cannot be set offline if the host is unknown or has no connector", () => {
    const cluster = healthy();
    expect(order(cluster, "db2", "offline")).toMatchObject({ refusal: { code: "wrong-state" } });
    expect(order(cluster, "constructor", "offline")).toMatchObject({ refusal: { code: "unknown-member" } });
  });

  test("that is offline delays no switch", () => {
    const cluster = healthy();
    order(cluster, "app1", "offline");
    const offline: ConnectorReport = { pid: 7, state: "offline", created: 0, active: 0, targets: [] };
    say(cluster, "app1", { connector: offline });
    live(cluster, 100);
    say(cluster, "app1", { connector: offline });
    ask(cluster, { kind: "switch", to: "db2" });
    liveUntil(cluster, () => cluster.state.durable.epoch === 2);
    expect(cluster.state.durable.phase).toMatchObject({ kind: "reigning", primary: "db2" });
  });
});

// Spec: ROUTER-2
describe("draining a member's client sessions", () => {
  const DRAIN: OperatorRequest = { kind: "datasource-shun", member: "db2", drainMs: 30_000 };

  test("makes a replica SHUNNED, and connectors keep its open sessions until the drain timeout", () => {
    const cluster = healthy();
    expect(ask(cluster, DRAIN).answer.kind).toBe("accepted");
    expect(cluster.state.durable.members["db2"]).toMatchObject({ state: "shunned" });
    const { connector, routes } = replyTo(cluster);
    expect(connector).toEqual({ order: "online", draining: ["db2"] });
    expect(readersOf(routes)).toEqual(["db2", "db3", "db4"]);
    live(cluster, 30_000);
    const later = replyTo(cluster);
    expect([later.connector, readersOf(later.routes)]).toEqual([undefined, ["db3", "db4"]]);
  });

  test("takes a replica away from readers at once if an operator shuns the draining replica", () => {
    const cluster = healthy();
    ask(cluster, { ...DRAIN, drainMs: null });
    live(cluster, 600_000);
    expect(readersOf(replyTo(cluster).routes)).toContain("db2");
    expect(ask(cluster, { kind: "datasource-shun", member: "db2" }).answer.kind).toBe("accepted");
    expect(readersOf(replyTo(cluster).routes)).toEqual(["db3", "db4"]);
  });

  test("is refused for the primary", () => {
    const answer = ask(healthy(), { ...DRAIN, member: "db1" }, { force: true }).answer;
    expect(answer).toMatchObject({ refusal: { code: "primary-is-live" } });
  });
});
