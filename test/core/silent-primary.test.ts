/** The problems beside a primary that is not heard name the cause, and nothing else. Spec: STATE-6 */
import { expect, test } from "vitest";
import { problemsOf } from "#shared/core/cluster/problems.ts";
import { ask, type Cluster, pass, poll, runningCluster, send } from "./builders.ts";
import { live } from "./living.ts";
import { synchronous } from "./synchronous.ts";

const codesOf = ({ state }: Cluster) => problemsOf(state).map(({ code }) => code);

test("replicas that have lost their streams are blamed only when the primary has been heard since", () => {
  const cluster = synchronous({});
  pass(cluster, 100);
  for (const host of ["db2", "db3", "db4"])
    poll(cluster, host, { server: { receiver: { state: "ended", upstream: "db1" } } });
  expect(codesOf(cluster)).not.toContain("commits-wait");
  poll(cluster, "db1");
  expect(codesOf(cluster)).toContain("commits-wait");
});

test("nobody is told to start an agent whose token was revoked", () => {
  const cluster = runningCluster();
  ask(cluster, { kind: "set-policy", policy: "maintenance" });
  live(cluster, 2_000);
  send(cluster, { kind: "hosts", change: { kind: "bar-host", name: "db1" }, by: "operator" });
  live(cluster, 5_000, { silent: ["db1"] });
  expect(codesOf(cluster)).toEqual(["token-revoked"]);
});
