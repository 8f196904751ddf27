/** Commands that succeed only when the hosts have done their part. Spec: COMMAND-2 */
import { expect, test } from "vitest";
import { isOperationRunning } from "#shared/core/cluster/operations/confirmations.ts";
import type { Command } from "#shared/domain/messages.ts";
import { ask, type Cluster, phaseOf, poll, ROUTER, runningCluster, send } from "../builders.ts";
import { listen } from "../listening.ts";
import { killServer, live, liveUntil, restartCoordinator, say } from "../living.ts";

const MAINTENANCE = { kind: "set-policy", policy: "maintenance" } as const;

function begin(cluster: Cluster, request: Parameters<typeof ask>[1]): () => boolean {
  const { answer } = ask(cluster, request);
  if (answer.kind !== "accepted") throw new Error(JSON.stringify(answer));
  return () => !isOperationRunning(cluster.state, answer.op);
}

function watched(): { cluster: Cluster; named: () => unknown[] } {
  const cluster = runningCluster();
  live(cluster, 2_000);
  const told = listen(cluster);
  return { cluster, named: () => told.events.flatMap((each) => (each.kind === "hosts-unconfirmed" ? each.hosts : [])) };
}

test("setting MAINTENANCE completes when the primary has stored it and its firewall has no timeout", () => {
  const { cluster, named } = watched();
  const hasEnded = begin(cluster, MAINTENANCE);
  live(cluster, 1_000, { silent: ["db1"] });
  expect(hasEnded()).toBe(false);
  say(cluster, "db1", { awaitsFirewall: true });
  live(cluster, 500);
  expect(hasEnded()).toBe(false);
  poll(cluster, "db1", { awaitsFirewall: undefined });
  expect([hasEnded(), named()]).toEqual([true, []]);
});

test.each([false, true])(
  "setting MAINTENANCE completes even if the primary is silent, and reports the primary as unconfirmed (coordinator restarted: %s)",
  (isRestarted) => {
    const { cluster, named } = watched();
    const hasEnded = begin(cluster, MAINTENANCE);
    if (isRestarted) restartCoordinator(cluster);
    const since = cluster.atMs;
    liveUntil(cluster, hasEnded, { silent: ["db1"] });
    expect(cluster.atMs - since).toBeLessThanOrEqual(4_100);
    expect(named()).toEqual(["db1"]);
  },
);

test("other commands are accepted while a change of policy waits for the agents' confirmation", () => {
  const { cluster } = watched();
  const hasEnded = begin(cluster, MAINTENANCE);
  expect(ask(cluster, { kind: "switch", to: "db2" }).answer.kind).toBe("accepted");
  expect(hasEnded()).toBe(false);
});

test("`shun` of a replica completes when the connectors know of it, even if its own agent does not", () => {
  const { cluster, named } = watched();
  const hasEnded = begin(cluster, { kind: "datasource-shun", member: "db3" });
  live(cluster, 1_000, { silent: [ROUTER, "db3"] });
  expect(hasEnded()).toBe(false);
  live(cluster, 150, { silent: ["db3"] });
  expect([hasEnded(), named()]).toEqual([true, []]);
});

// Spec: COMMAND-1
test("a replica whose server dies during `datasource offline` is not recovered automatically until that command has ended", () => {
  const { cluster } = watched();
  send(cluster, { kind: "settings", change: { autoRejoin: true }, by: "operator" });
  live(cluster, 2_000);
  const hasEnded = begin(cluster, { kind: "datasource-offline", member: "db3" });
  killServer(cluster, "db3");
  const stateOf = () => cluster.state.durable.members["db3"]?.state;
  liveUntil(cluster, () => hasEnded() || stateOf() === "online", { silent: [ROUTER] });
  expect(hasEnded()).toBe(true);
  liveUntil(cluster, () => stateOf() === "online");
});

test("a change of settings names the agents that have not confirmed it", () => {
  const { cluster, named } = watched();
  send(cluster, { kind: "settings", change: { maxLatencyMs: 5_000 }, by: "operator" });
  live(cluster, 5_100, { silent: [ROUTER] });
  expect(named()).toEqual([ROUTER]);
});

// Spec: COMMAND-3
test("with a silent primary, `failover to M --force` promotes M if M is eligible, and is refused if not", () => {
  const { cluster } = watched();
  ask(cluster, MAINTENANCE);
  live(cluster, 500);
  ask(cluster, { kind: "datasource-shun", member: "db2" });
  live(cluster, 6_000, { silent: ["db1"] });
  const to = (name: string) => ask(cluster, { kind: "failover", to: name }, { force: true }).answer;
  expect(to("db1")).toMatchObject({ refusal: { code: "wrong-state" } });
  expect(to("db2")).toMatchObject({ refusal: { code: "target-not-eligible" } });
  expect(to("db4").kind).toBe("accepted");
  live(cluster, 3_000, { silent: ["db1"] });
  expect(phaseOf(cluster)).toMatchObject({ primary: "db4", opened: true });
});

// Spec: CANCEL-1, COMMAND-3
test("`cancel` ends a switch that is still preparing if given that switch's operation number, and is refused for any other number", () => {
  const cluster = runningCluster();
  live(cluster, 2_000);
  const told = listen(cluster);
  const hasEnded = begin(cluster, { kind: "switch", to: "db2" });
  const { op } = cluster.state.durable;
  const obey = (_: string, { id, kind }: Command) =>
    kind === "prepare"
      ? { results: [{ id, op, outcome: "accepted" as const, code: "", value: "", detail: "" }] }
      : undefined;
  live(cluster, 500, { obey });
  expect(ask(cluster, { kind: "cancel", op: op - 1 }).answer).toMatchObject({ refusal: { code: "wrong-state" } });
  ask(cluster, { kind: "cancel", op });
  liveUntil(cluster, hasEnded, { obey });
  expect(told.commands.map(({ command }) => command.kind)).toEqual(["prepare", "reopen"]);
  expect(told.records.at(-1)).toMatchObject({ code: "cancelled" });
});

// Spec: CANCEL-1
test("if the primary's host is lost before it confirms a switch's cancellation, the switch ends and reports the primary as unconfirmed", () => {
  const { cluster, named } = watched();
  const hasEnded = begin(cluster, { kind: "switch", to: "db2" });
  liveUntil(cluster, () => cluster.state.durable.commands["db1"]?.kind === "shut");
  ask(cluster, { kind: "cancel" });
  liveUntil(cluster, hasEnded, { silent: ["db1"] });
  expect(cluster.state.durable.operation).toMatchObject({ kind: "failover" });
  expect(named()).toEqual(["db1"]);
});
