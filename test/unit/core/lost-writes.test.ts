/** A loss of writes stands until it is acknowledged, by whichever way it came about. Spec: LOSS-1 */
import { describe, expect, test } from "vitest";
import { newContext } from "#shared/core/cluster/state/context.ts";
import { recordRebuildReport } from "#shared/core/cluster/operations/lost-writes.ts";
import { activePrimary } from "#shared/core/cluster/members/datasources.ts";
import { listProblems } from "#shared/core/cluster/problems/problems.ts";
import { evaluateReadiness } from "#shared/core/cluster/views/readiness.ts";
import { step } from "#shared/core/cluster/step.ts";
import { NO_COMMIT, ONLY_GTIDS_RESET } from "#shared/domain/loss.ts";
import { UNKNOWN_HEALTH, type ProblemReport } from "#shared/domain/messages.ts";
import { ask, type Cluster, MEMBERS, poll, releasedPatch, runningCluster } from "./builders.ts";
import { further, killServer, live, liveUntil, restartCoordinator, say, serverOf } from "./living.ts";
import { endStreams, round, synchronous } from "./synchronous.ts";

const DEAD = { silent: ["db1"] };
const lossOf = ({ state }: Cluster) => listProblems(state).find(({ code }) => code === "writes-lost");
const isReplaced = (cluster: Cluster) => () => (activePrimary(cluster.state) ?? "db1") !== "db1";
const acknowledge = (cluster: Cluster, member = "db1") => ask(cluster, { kind: "datasource-acknowledge", member });

function writeUnsent(cluster: Cluster): void {
  const own = serverOf(cluster, "db1").position;
  say(cluster, "db1", { server: { position: own && { ...own, lsn: further(own.lsn, 0x1000) } } });
}

function hostLost(cluster = runningCluster()): Cluster {
  liveUntil(cluster, isReplaced(cluster), DEAD);
  return cluster;
}

function comeBack(cluster: Cluster): void {
  killServer(cluster, "db1");
  live(cluster, 1_000);
}

function recover(cluster: Cluster): void {
  ask(cluster, { kind: "datasource-recover", member: "db1" });
  liveUntil(cluster, () => cluster.state.durable.members["db1"]?.state === "online");
}

test("after an asynchronous failover from a lost host, a warning of possibly lost writes stays until the host returns with none lost", () => {
  const cluster = hostLost();
  expect(lossOf(cluster)).toMatchObject({ member: "db1", severity: "warning" });
  expect(lossOf(cluster)?.detail).toMatch(/^db1 may have had writes .* an unknown amount/);
  comeBack(cluster);
  expect(lossOf(cluster)).toBeUndefined();
});

test("a confirmed loss stays listed after `recover` and a coordinator restart, and does not fail `validate`", () => {
  const cluster = hostLost();
  writeUnsent(cluster);
  comeBack(cluster);
  expect(lossOf(cluster)).toMatchObject({
    severity: "critical",
    detail: expect.stringContaining("at least 4096 bytes"),
  });
  recover(cluster);
  restartCoordinator(cluster);
  live(cluster, 3_000);
  expect(lossOf(cluster)?.facts).toMatchObject({ losses: [expect.stringMatching(/^4096 bytes/)], isRebuilt: true });
  expect(evaluateReadiness(cluster.state).findings).not.toContainEqual(lossOf(cluster));
  expect(evaluateReadiness(cluster.state).warnings).toContainEqual(lossOf(cluster));
  acknowledge(cluster);
  expect(listProblems(cluster.state)).toEqual([]);
});

test.each([true, false])(
  "a report of lost writes is withdrawn only if the lost transactions turn out to have changed no data (harmless: %s)",
  (isHarmless) => {
    const cluster = runningCluster();
    for (const host of MEMBERS) say(cluster, host, { server: { engine: "mysql" } });
    hostLost(cluster);
    writeUnsent(cluster);
    comeBack(cluster);
    const loss = lossOf(cluster);
    expect(loss?.severity).toBe("critical");
    const errant = { count: 1, gtids: "", listed: [], unread: 0, isHarmless };
    say(cluster, "db1", { server: { health: { ...UNKNOWN_HEALTH, errant } } });
    live(cluster, 3_000);
    expect(lossOf(cluster)).toEqual(isHarmless ? undefined : loss);
  },
);

test("an acknowledged warning of possibly lost writes is raised again when the old primary returns and confirms the loss", () => {
  const cluster = hostLost();
  acknowledge(cluster);
  writeUnsent(cluster);
  comeBack(cluster);
  expect(lossOf(cluster)?.severity).toBe("critical");
  acknowledge(cluster);
  live(cluster, 1_000);
  recover(cluster);
  expect(lossOf(cluster)).toBeUndefined();
});

test("no loss is reported if the successor has the dead server's whole log, or every synchronous commit", () => {
  const cluster = runningCluster();
  killServer(cluster, "db1");
  liveUntil(cluster, isReplaced(cluster));
  expect(lossOf(cluster)).toBeUndefined();

  const guarded = synchronous();
  round(guarded);
  poll(guarded, "db1", releasedPatch(1));
  writeUnsent(guarded);
  endStreams(guarded);
  liveUntil(guarded, isReplaced(guarded));
  expect(lossOf(guarded)).toBeUndefined();
  recover(guarded);
  expect(lossOf(guarded)).toBeUndefined();
});

test("no loss is reported after a clean shutdown whose log the successor has", () => {
  const cluster = runningCluster();
  killServer(cluster, "db1");
  say(cluster, "db1", { server: { isWhole: false, shutdownLsn: "0/2FFFF90" } });
  liveUntil(cluster, isReplaced(cluster));
  expect(lossOf(cluster)).toBeUndefined();
});

test("if a former primary that may have lost writes is removed, the warning is listed under the current primary until acknowledged", () => {
  const cluster = hostLost();
  const change = { kind: "remove-member", name: "db1" } as const;
  const at = cluster.atMs;
  cluster.state = step(cluster.state, { kind: "hosts", change, by: "admin", at, wallMs: at }).state;
  live(cluster, 1_000, DEAD);
  expect(lossOf(cluster)).toMatchObject({ member: "db2", detail: expect.stringMatching(/^db1 may have had/) });
  acknowledge(cluster, "db2");
  expect(lossOf(cluster)).toBeUndefined();
});

// Spec: LOSS-3
describe("a failed primary whose log may not contain all of its commits", () => {
  const OFF: ProblemReport = { code: "commits-do-not-wait", detail: "", names: ["off"], breaks: ["G2"] };

  function reporting(...troubles: ProblemReport[]): Cluster {
    const cluster = runningCluster();
    say(cluster, "db1", { server: { health: { ...UNKNOWN_HEALTH, troubles } } });
    live(cluster, 2_000);
    say(cluster, "db1", { server: { health: UNKNOWN_HEALTH } });
    return cluster;
  }

  test.each<[string, ProblemReport, RegExp]>([
    ["synchronous_commit = off", OFF, /because synchronous_commit was not on\.$/],
    ["an older agent's synchronous_commit", { ...OFF, names: undefined }, /synchronous_commit/],
    ["sync_binlog = 0", { code: "sync-binlog", detail: "", breaks: ["G2", "G5"] }, /sync_binlog/],
    ["a stopped binary log", { code: "log-stopped", detail: "" }, /stopped writing/],
  ])("is reported as having lost writes, even after it has rejoined (cause: %s)", (_, problem, cause) => {
    const cluster = reporting(problem);
    killServer(cluster, "db1");
    restartCoordinator(cluster);
    liveUntil(cluster, isReplaced(cluster));
    expect(lossOf(cluster)?.remedy).toMatch(/^No log lists them/);
    recover(cluster);
    expect(lossOf(cluster)?.detail).toMatch(cause);
    expect(lossOf(cluster)?.remedy).toMatch(/^No log lists them/);
  });

  test("causes no report of lost writes if its commits waited for the disk after all, or if it shut down cleanly", () => {
    const [local, corrected, clean] = [reporting({ ...OFF, names: [] }), reporting(OFF), reporting(OFF)];
    live(corrected, 2_000);
    for (const cluster of [local, corrected, clean]) killServer(cluster, "db1");
    say(clean, "db1", { server: { shutdownLsn: "0/2FFFF90" } });
    for (const cluster of [local, corrected, clean]) {
      liveUntil(cluster, isReplaced(cluster));
      expect(lossOf(cluster)).toBeUndefined();
    }
  });
});

test.each([NO_COMMIT, "1 commit"])(
  "after the old primary's rebuild finds '%s' in its extra log, lost writes stay listed only if a commit was found",
  (found) => {
    const cluster = hostLost();
    writeUnsent(cluster);
    comeBack(cluster);
    ask(cluster, { kind: "datasource-recover", member: "db1" });
    liveUntil(cluster, () => cluster.state.durable.plan?.step.kind === "rebuilding");
    const ctx = newContext(cluster.state);
    recordRebuildReport(ctx, "db1", `pg_rewind; the WAL beyond 0/3000000 (${found}) is kept in /kept`);
    expect(ctx.durable.members["db1"]?.lostWrites?.length).toBe(found === NO_COMMIT ? undefined : 1);
  },
);

test.each([
  [`${ONLY_GTIDS_RESET}, because no data was changed by its 1 errant transaction`, undefined],
  [`CLONE; it had 1 errant transaction: INSERT INTO notes VALUES ('${ONLY_GTIDS_RESET}')`, 1],
])("a recorded loss is withdrawn only if the rebuild finds that no data was changed: %s", (report, losses) => {
  const cluster = hostLost();
  writeUnsent(cluster);
  comeBack(cluster);
  ask(cluster, { kind: "datasource-recover", member: "db1" });
  liveUntil(cluster, () => cluster.state.durable.plan?.step.kind === "rebuilding");
  const ctx = newContext(cluster.state);
  recordRebuildReport(ctx, "db1", report);
  expect(ctx.durable.members["db1"]?.lostWrites?.length).toBe(losses);
});

test("the command that reads a rebuilt member's lost transactions is named once", () => {
  const cluster = hostLost();
  writeUnsent(cluster);
  comeBack(cluster);
  ask(cluster, { kind: "datasource-recover", member: "db1" });
  liveUntil(cluster, () => cluster.state.durable.plan?.step.kind === "rebuilding");
  const ctx = newContext(cluster.state);
  recordRebuildReport(ctx, "db1", "CLONE; it had 1 errant transaction. To read them: `mysqlbinlog -v /kept/log.1`");
  const { detail, remedy } = lossOf({ ...cluster, state: ctx }) ?? {};
  expect(detail).toMatch(/it had 1 errant transaction\.$/);
  expect(remedy).toContain("To read them, run `mysqlbinlog -v /kept/log.1`");
});
