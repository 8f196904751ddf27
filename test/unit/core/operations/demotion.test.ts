/** A switch whose old primary keeps running. Spec: PROOF-8 */
import { expect, test } from "vitest";
import { withDemotion } from "#shared/core/cluster/operations/demotion.ts";
import { type Command, DEMOTED } from "#shared/domain/messages.ts";
import { type Cluster, IN_RECOVERY, pass, poll, type PollPatch, ROUTER } from "../builders.ts";
import { endOf, givenTo, listen } from "../listening.ts";
import { further, live, say, serverOf } from "../living.ts";
import { switchRows } from "../tables/plan-events.ts";

const FENCE: Command = { kind: "fence", id: "1", op: 1, epoch: 1, deadlineMs: 5_000, patienceMs: 3_000 };

function isPermitted(change: (cluster: Cluster) => void = () => {}, command: Command = FENCE): boolean {
  const cluster = switchRows["switch-stopping"]();
  for (const host of Object.keys(cluster.polls)) poll(cluster, host);
  change(cluster);
  say(cluster, "db2", { server: { engine: "mysql" } });
  return "mayDemote" in withDemotion(cluster.state, cluster.polls["db2"]!, command);
}

test("a switch may demote the old primary without restarting its server only if all connectors report", () => {
  expect(isPermitted()).toBe(true);
  expect(isPermitted(undefined, { ...FENCE, patienceMs: 0 })).toBe(false);
  expect(isPermitted((cluster) => poll(cluster, "db2", { hostOrder: "stop" }))).toBe(false);
  const silence = (silent: string) => (cluster: Cluster) => {
    pass(cluster, 4_500);
    for (const host of Object.keys(cluster.polls)) if (host !== silent) poll(cluster, host);
  };
  expect([ROUTER, "db1"].map((host) => isPermitted(silence(host)))).toEqual([false, true]);
  const forRestart = (cluster: Cluster) => {
    cluster.state = structuredClone(cluster.state);
    const { plan } = cluster.state.durable;
    if (plan?.kind === "switch") delete plan.needsNoRestart;
  };
  expect(isPermitted(forRestart)).toBe(false);
});

// Spec: SWITCH-11
test("in a switch, the command that stops the old primary's writes is marked urgent if its host is shutting down", () => {
  const cluster = switchRows["switch-preparing"]();
  poll(cluster, "db2", { hostOrder: "stop" });
  say(cluster, "db2", { server: { engine: "mariadb" } });
  const command = cluster.state.durable.commands["db2"]!;
  expect(withDemotion(cluster.state, cluster.polls["db2"]!, command)).toEqual({ ...command, isUrgent: true });
});

function demoted(server: (cluster: Cluster) => PollPatch["server"], value = DEMOTED) {
  const cluster = switchRows["switch-stopping"]();
  poll(cluster, "db2");
  const told = listen(cluster);
  const { id, op, epoch } = cluster.state.durable.commands["db2"]!;
  poll(cluster, "db2", {
    released: epoch,
    releaseCause: "commanded",
    results: [{ id, op, outcome: "done", code: "", value, detail: "" }],
    server: { phase: "closed", door: "open", report: IN_RECOVERY, receiver: { state: "none" }, ...server(cluster) },
  });
  poll(cluster, "db3");
  return { cluster, told };
}

test("a switch target that lacks the demoted primary's last commit receives it by replication, and no server is restarted", () => {
  const { cluster, told } = demoted((each) => {
    const position = serverOf(each, "db2").position!;
    return { position: { ...position, lsn: further(position.lsn, 1) } };
  });
  expect(givenTo(told, "db3")).toEqual([]);
  live(cluster, 2_000);
  expect([givenTo(told, "db3"), givenTo(told, "db2"), endOf(told, "switch")]).toEqual([
    ["promote"],
    ["follow"],
    "succeeded",
  ]);
});

test("a switch does not promote its target while the demoted primary is unresponsive, because its position may be outdated", () => {
  expect(givenTo(demoted(() => ({ report: { state: "unresponsive" } })).told, "db3")).toEqual([]);
});

test("a switch fails with stop-not-clean if the old primary's server is read-only but its agent has not confirmed demoting it", () => {
  const { cluster, told } = demoted(() => ({}), "");
  live(cluster, 5_000);
  expect(endOf(told, "switch")).toBe("stop-not-clean");
});
