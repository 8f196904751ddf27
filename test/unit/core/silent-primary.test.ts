/** Replicas are not blamed for a primary that may have died. Spec: STATE-6 */
import { expect, test } from "vitest";
import { listProblems } from "#shared/core/cluster/problems/problems.ts";
import { type Cluster, pass } from "./builders.ts";
import { endStreams, round, synchronous, talk } from "./synchronous.ts";

const codesOf = ({ state }: Cluster) => listProblems(state).map(({ code }) => code);

test("when all synchronous replicas lose their streams, the problem commits-wait is listed only after the primary's next poll", () => {
  const cluster = synchronous({});
  for (let turn = 0; turn < 30; turn += 1) {
    pass(cluster, 100);
    round(cluster);
  }
  pass(cluster, 100);
  endStreams(cluster);
  expect(codesOf(cluster)).not.toContain("commits-wait");
  talk(cluster, "db1");
  expect(codesOf(cluster)).toContain("commits-wait");
});
