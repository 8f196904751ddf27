/** A coordinator that hears no member cannot know whose fault that is. Spec: STATE-6 */
import { expect, test } from "vitest";
import { listProblems } from "#shared/core/cluster/problems/problems.ts";
import { isSilenceRaised, NONE_RAISED, reviewProblems } from "#shared/core/cluster/problems/raised.ts";
import { evaluateReadiness } from "#shared/core/cluster/views/readiness.ts";
import { ROUTER, runningCluster } from "./builders.ts";
import { live } from "./living.ts";

const MEMBERS = ["db1", "db2", "db3", "db4"];

test.each([
  [4_000, [...MEMBERS, ROUTER]],
  [60_000, [...MEMBERS, ROUTER]],
  [60_000, MEMBERS],
])(
  "after %i ms without polls from %j, the coordinator reports that it may be cut off, and does not advise force",
  (forMs, silent) => {
    const cluster = runningCluster();
    live(cluster, 2_000);
    live(cluster, forMs, { silent });
    expect(listProblems(cluster.state).map(({ code }) => code)).toEqual(["no-member-heard"]);
    const readiness = evaluateReadiness(cluster.state);
    expect(readiness).toMatchObject({ ready: false, code: "no-member-heard", members: [] });
    expect(JSON.stringify(readiness)).not.toContain("--force");

    live(cluster, 2_000, { silent: ["db1", "db2", "db3"] });
    expect(listProblems(cluster.state).map(({ code }) => code)).not.toContain("no-member-heard");
  },
);

function reviewed() {
  const cluster = runningCluster();
  let raised = NONE_RAISED;
  const told: string[] = [];
  const reviewFor = (seconds: number, silent: string[]): void => {
    for (let second = 0; second < seconds; second += 1) {
      live(cluster, 1_000, { silent });
      const review = reviewProblems(raised, cluster.state, listProblems(cluster.state));
      ({ raised } = review);
      told.push(...review.events.map(({ kind, member, code }) => `${kind} ${member ?? code}`));
    }
  };
  return { told, reviewFor, isRaised: () => isSilenceRaised(raised, cluster.state) };
}

// Spec: PROBLEM-1
test.each([16, 17, 18])(
  "after an outage of %i s, members that resume polling a second late raise no alarm",
  (seconds) => {
    const { told, reviewFor } = reviewed();
    reviewFor(5, []);
    reviewFor(seconds, [...MEMBERS, ROUTER]);
    reviewFor(1, ["db1", "db2", "db3"]);
    reviewFor(5, []);
    expect(told.filter((line) => !line.endsWith("no-member-heard"))).toEqual([]);
  },
);

// Spec: PROBLEM-2, PROBLEM-3
test("a problem is raised some time after all members go silent, and problems raised earlier are not marked as resolved", () => {
  const { told, reviewFor, isRaised } = reviewed();
  reviewFor(45, ["db4"]);
  reviewFor(10, MEMBERS);
  expect(isRaised()).toBe(false);
  reviewFor(15, MEMBERS);
  expect(isRaised()).toBe(true);
  expect(told).toEqual(["problem-raised db4", "problem-raised no-member-heard"]);
});
