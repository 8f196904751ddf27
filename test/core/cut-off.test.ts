/** A coordinator that hears no member cannot know whose fault that is. Spec: STATE-6 */
import { expect, test } from "vitest";
import { problemsOf } from "#shared/core/cluster/problems.ts";
import { readinessOf } from "#shared/core/cluster/readiness.ts";
import { ROUTER, runningCluster } from "./builders.ts";
import { live } from "./living.ts";

const MEMBERS = ["db1", "db2", "db3", "db4"];

test.each([
  [4_000, [...MEMBERS, ROUTER]],
  [60_000, [...MEMBERS, ROUTER]],
  [60_000, MEMBERS],
])("after %i ms without %j it says that it may be cut off, blames nobody, and offers no force", (forMs, silent) => {
  const cluster = runningCluster();
  live(cluster, 2_000);
  live(cluster, forMs, { silent });
  expect(problemsOf(cluster.state).map(({ code }) => code)).toEqual(["no-member-heard"]);
  const readiness = readinessOf(cluster.state);
  expect(readiness).toMatchObject({ ready: false, code: "no-member-heard", members: [] });
  expect(JSON.stringify(readiness)).not.toContain("--force");

  live(cluster, 2_000, { silent: ["db1", "db2", "db3"] });
  expect(problemsOf(cluster.state).map(({ code }) => code)).not.toContain("no-member-heard");
});
