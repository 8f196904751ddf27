/** Without a working primary, `ls` and `why` say what is awaited, for how long, and what decides otherwise. Spec: PROBLEM-7 */
import { expect, test } from "vitest";
import { activePrimary } from "#shared/core/cluster/members/datasources.ts";
import { listProblems } from "#shared/core/cluster/problems/problems.ts";
import { evaluateReadiness } from "#shared/core/cluster/views/readiness.ts";
import { buildStatus } from "#shared/core/cluster/views/status.ts";
import type { Problem } from "#shared/domain/problems/declare.ts";
import { ask, type Cluster, passWithout, phaseOf, REPLICAS, runningCluster, setDurable } from "./builders.ts";
import { killServer, live, liveUntil, say } from "./living.ts";

const WITHOUT_DB1 = { silent: ["db1"] };

/** Returns the first problem in `ls`, after checking that `why` says the same, without recommending itself. */
function findShown({ state }: Cluster): Problem | undefined {
  const [problem] = listProblems(state);
  const remedy = problem?.remedy.replace("`why` shows the remedy for each. ", "");
  expect(evaluateReadiness(state)).toMatchObject({ detail: problem?.detail, remedy });
  return problem;
}

function expectForceToDecide(cluster: Cluster): void {
  expect(findShown(cluster)?.commands).toEqual(["failover --force"]);
  expect(ask(cluster, { kind: "failover", to: null }, { force: true }).answer.kind).toBe("accepted");
  live(cluster, 2_000, WITHOUT_DB1);
  expect(activePrimary(cluster.state)).toBe("db2");
}

test("a failover's wait for the old primary's lease to expire ends at the time that the status announced", () => {
  const cluster = runningCluster();
  passWithout(cluster, 4_000, ["db1"]);
  const { detail, facts } = findShown(cluster) ?? {};
  expect(detail).toMatch(/Waiting for the lease of db1 to expire, for up to \d s more\.$/);
  const endMs = cluster.atMs + Number(facts?.["waitLeftMs"]);
  liveUntil(cluster, () => phaseOf(cluster).kind !== "reigning", WITHOUT_DB1);
  expect(endMs - cluster.atMs).toBeGreaterThanOrEqual(0);
  expect(endMs - cluster.atMs).toBeLessThan(1_000);
});

test("the status names a long promise that delays the failover, with its remaining time", () => {
  const cluster = runningCluster();
  say(cluster, "db3", { promises: [{ holder: "db1", epoch: 1, remainingMs: 170_000 }] });
  passWithout(cluster, 10_000, ["db1"]);
  expect(findShown(cluster)?.detail).toMatch(/the promise of db3 not to take over to expire, for up to 2 min 50 s/);
  expectForceToDecide(cluster);
});

test("if a silent primary may still be writing, the status says that the coordinator waits for its report without a time limit", () => {
  const cluster = runningCluster();
  setDurable(cluster, { settings: { ...cluster.state.durable.settings, autoRejoin: true } });
  passWithout(cluster, 12_000, REPLICAS);
  passWithout(cluster, 1_000, ["db1", ...REPLICAS]);
  for (const host of REPLICAS) say(cluster, host, { server: { receiver: { state: "ended", upstream: "db1" } } });
  passWithout(cluster, 12_000, ["db1"]);
  expect(findShown(cluster)?.detail).toMatch(
    /no automatic failover.* Waiting for db1 to report, with no time limit\.$/,
  );
  const { operation, datasources, problems } = buildStatus(cluster.state, "coordinator");
  expect([operation, datasources[0]?.isUnknown]).toEqual([null, true]);
  expect(problems.map(({ remedy }) => remedy).join()).not.toMatch(/recovered|Wait for/);
  expectForceToDecide(cluster);
});

test("in an election without a candidate, the status first counts down, and then says that the wait has no time limit", () => {
  const cluster = runningCluster();
  for (const member of REPLICAS) ask(cluster, { kind: "datasource-fail", member });
  killServer(cluster, "db1");
  passWithout(cluster, 11_000, []);
  expect(findShown(cluster)?.detail).toMatch(/Waiting for a member that can take over, for up to 20 s more\.$/);
  passWithout(cluster, 21_000, []);
  expect(findShown(cluster)?.detail).toMatch(/Waiting for a member that can take over, with no time limit\.$/);
});
