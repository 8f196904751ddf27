/** A primary whose disk hangs: its agent's own commit goes unanswered. Spec: FENCE-2 */
import { expect, test } from "vitest";
import { listProblems } from "#shared/core/cluster/problems/problems.ts";
import { UNKNOWN_HEALTH, type ServerHealth } from "#shared/domain/messages.ts";
import { MEDIUM_SETTINGS, TIMINGS } from "#shared/domain/timing.ts";
import { ask, phaseOf, runningCluster, type Cluster, setDurable } from "../builders.ts";
import { listen, reasonsOf } from "../listening.ts";
import { further, killServer, live, liveUntil, say, serverOf } from "../living.ts";
import { round, synchronous } from "../synchronous.ts";

const { stallMs } = MEDIUM_SETTINGS;

function waiting(cluster: Cluster, commitWaitMs: number): void {
  say(cluster, "db1", { server: { health: { ...UNKNOWN_HEALTH, commitWaitMs } } });
}

test("a primary whose commits stall is replaced after stall_ms", () => {
  const cluster = runningCluster();
  waiting(cluster, stallMs - 1);
  live(cluster, 2_000);
  expect(phaseOf(cluster)).toMatchObject({ kind: "reigning", epoch: 1 });
  waiting(cluster, stallMs);
  live(cluster, 2_000);
  expect(phaseOf(cluster)).toMatchObject({ kind: "reigning", epoch: 2, opened: true });
  expect(cluster.state.durable.members["db1"]).toMatchObject({ state: "shunned" });
});

test("a stalled primary that cannot be fenced is replaced when its lease expires", () => {
  const cluster = runningCluster();
  waiting(cluster, stallMs);
  const fence = { obey: (host: string) => (host === "db1" ? {} : undefined) };
  live(cluster, 3_000, fence);
  expect(phaseOf(cluster)).toMatchObject({ kind: "deposing", epoch: 1, cause: "commit-stalled" });
  live(cluster, 10_000, fence);
  expect(phaseOf(cluster)).toMatchObject({ kind: "reigning", epoch: 2, proof: "expired" });
});

test("a primary whose commits stall is not replaced if promoting any replica would exceed the limit on lost log", () => {
  const cluster = runningCluster();
  const { position } = serverOf(cluster, "db1");
  for (const host of ["db2", "db3", "db4"]) say(cluster, host, { server: { receiver: { state: "none" } } });
  const ahead = position && { ...position, lsn: further(position.lsn, 2 * MEDIUM_SETTINGS.maxLossBytes) };
  say(cluster, "db1", { server: { position: ahead } });
  waiting(cluster, stallMs);
  live(cluster, 500, { obey: () => ({}) });
  expect(phaseOf(cluster)).toMatchObject({ kind: "reigning", epoch: 1 });
});

test("a primary whose commits stall is not replaced if no replica can take over, or if the policy is MANUAL", () => {
  const alone = runningCluster();
  for (const host of ["db2", "db3", "db4"]) killServer(alone, host);
  live(alone, 100, { obey: () => ({}) });
  waiting(alone, stallMs);
  live(alone, 500, { obey: () => ({}) });
  expect(phaseOf(alone)).toMatchObject({ kind: "reigning", epoch: 1 });

  const byHand = runningCluster();
  ask(byHand, { kind: "set-policy", policy: "manual" });
  waiting(byHand, stallMs);
  live(byHand, 3_000);
  expect(phaseOf(byHand)).toMatchObject({ kind: "reigning", epoch: 1 });
});

// Spec: FENCE-8
test("a primary that accepts no new connections is reported at once, and replaced after stall_ms", () => {
  const cluster = runningCluster();
  const told = listen(cluster);
  const after = (acceptWaitMs: number) => {
    say(cluster, "db1", { server: { health: { ...UNKNOWN_HEALTH, acceptWaitMs } } });
    live(cluster, 2_000);
    return listProblems(cluster.state).map(({ code }) => code);
  };
  expect(after(0)).not.toContain("not-accepting");
  expect(after(1_000)).toContain("not-accepting");
  after(stallMs - 1);
  expect(phaseOf(cluster)).toMatchObject({ kind: "reigning", epoch: 1 });
  after(stallMs);
  expect(phaseOf(cluster)).toMatchObject({ kind: "reigning", epoch: 2, opened: true });
  expect(reasonsOf(told, "primary-fencing")).toMatchObject([{ member: "db1", cause: "not-accepting" }]);
});

/** Why the primary is fenced after these reports; nothing if it stays. */
function causesAfter(cluster: Cluster, reports: Record<string, Partial<ServerHealth>>): string[] {
  const told = listen(cluster);
  for (const [host, health] of Object.entries(reports)) {
    say(cluster, host, { server: { health: { ...UNKNOWN_HEALTH, ...health } } });
    live(cluster, 200, { obey: () => ({}) });
  }
  return reasonsOf(told, "primary-fencing").map(({ cause }) => cause);
}

// Spec: FENCE-9
test("a primary that no replica can reach is replaced only if its commits are blocked and a successor could commit", () => {
  const cutOff = { upstreamWaitMs: stallMs };
  const all = { db2: cutOff, db3: cutOff, db4: cutOff };
  const streamless = (cluster: Cluster): Cluster => {
    for (const host of Object.keys(all)) say(cluster, host, { server: { receiver: { state: "none" } } });
    return cluster;
  };
  expect(causesAfter(streamless(synchronous()), all)).toEqual(["cut-off"]);
  expect(causesAfter(streamless(synchronous()), { ...all, db4: { upstreamWaitMs: stallMs - 1 } })).toEqual([]);
  expect(causesAfter(synchronous(), all)).toEqual([]);
  const distant = streamless(synchronous());
  setDurable(distant, { settings: { ...MEDIUM_SETTINGS, ...TIMINGS.distant } });
  expect(causesAfter(distant, all)).toEqual([]);
  for (const cluster of [runningCluster(), synchronous({ onLoss: "degrade" }), synchronous({ k: 3 })])
    expect(causesAfter(streamless(cluster), all)).toEqual([]);
});

/** A synchronous primary of whose replicas one is down, so that the others are no read quorum. */
function irreplaceable(streaming: readonly string[] = []): Cluster {
  const cluster = synchronous();
  round(cluster);
  killServer(cluster, "db4");
  for (const host of ["db2", "db3"].filter((name) => !streaming.includes(name)))
    say(cluster, host, { server: { receiver: { state: "none" } } });
  live(cluster, 100, { obey: () => ({}) });
  return cluster;
}

test("a synchronous primary with stalled commits is restarted and stays the primary if no replica streams from it or can replace it", () => {
  const db1 = { commitWaitMs: stallMs };
  expect(causesAfter(irreplaceable(["db2"]), { db1 })).toEqual([]);
  const cluster = irreplaceable();
  say(cluster, "db1", { server: { report: { state: "unresponsive" } } });
  expect(causesAfter(cluster, { db1: { commitWaitMs: stallMs - 1 } })).toEqual([]);
  expect(listProblems(cluster.state)[0]).toMatchObject({
    code: "commits-wait",
    severity: "critical",
    commands: ["datasource db1 fail", "datasource db1 recover"],
  });
  expect(causesAfter(cluster, { db1 })).toEqual(["commit-stalled"]);
  say(cluster, "db1", { server: { health: UNKNOWN_HEALTH } });
  const silent = ["db4"];
  liveUntil(cluster, () => serverOf(cluster, "db1").report.state === "running", { silent });
  // Its server takes the sync set that it is told.
  round(cluster, silent);
  liveUntil(cluster, () => cluster.state.durable.epoch === 2, { silent });
  expect(phaseOf(cluster)).toMatchObject({ primary: "db1" });
});

// Spec: FENCE-10
test("a primary with a full disk is replaced after stall_ms if the replicas have space", () => {
  const db1 = { noSpaceMs: stallMs };
  expect(causesAfter(runningCluster(), { db1 })).toEqual(["disk-full"]);
  expect(causesAfter(runningCluster(), { db1: { noSpaceMs: stallMs - 1 } })).toEqual([]);
  expect(causesAfter(runningCluster(), { db2: { troubles: [{ code: "disk-low", detail: "" }] }, db1 })).toEqual([]);
});

const FULL = { wasDiskFull: true, noSpaceMs: 0, troubles: [{ code: "disk-full" as const, detail: "/var/lib/mysql" }] };
const FREED = { wasDiskFull: true };

// Spec: FENCE-10
test.each([
  ["commits hang", { commitWaitMs: stallMs }],
  ["logins hang", { acceptWaitMs: stallMs }],
])(
  "if the primary's disk is full and its %s, it is replaced only if a successor would be able to commit",
  (_, symptom) => {
    const db1 = { ...FULL, ...symptom };
    expect(causesAfter(runningCluster(), { db1 })).toEqual(["disk-full"]);
    expect(causesAfter(runningCluster(), { db4: FULL, db1 })).toEqual(["disk-full"]);
    expect(causesAfter(runningCluster(), { db2: FULL, db3: FULL, db4: FULL, db1 })).toEqual([]);
    expect(causesAfter(synchronous(), { db4: FULL, db1 })).toEqual(["disk-full"]);
    expect(causesAfter(synchronous(), { db3: FULL, db4: FULL, db1 })).toEqual([]);
    expect(causesAfter(irreplaceable(), { db1 })).toEqual([]);
  },
);

// Spec: FENCE-10
test("a primary with a full disk is not replaced if the most advanced replica's disk is full too", () => {
  const cluster = runningCluster();
  const { position } = serverOf(cluster, "db1");
  const ahead = position && { ...position, lsn: further(position.lsn, 0x1000) };
  for (const host of ["db2", "db3"]) say(cluster, host, { server: { receiver: { state: "none" } } });
  for (const host of ["db1", "db4"]) say(cluster, host, { server: { position: ahead } });
  expect(causesAfter(cluster, { db4: FULL, db1: { ...FULL, commitWaitMs: stallMs } })).toEqual([]);
});

// Spec: FENCE-10
test("a primary whose commits stalled on a full disk is not replaced right after all disks get space again, and `ls` mentions the space", () => {
  const cluster = runningCluster();
  const db1 = { ...FREED, commitWaitMs: stallMs };
  expect(causesAfter(cluster, { db2: FREED, db3: FREED, db4: FREED, db1 })).toEqual([]);
  expect(listProblems(cluster.state)).toMatchObject([{ detail: expect.stringContaining("has room again") }]);
  expect(causesAfter(cluster, { db2: {} })).toEqual(["disk-full"]);
});

test("the remedy for a primary that hangs on a full disk needs neither SQL nor a restart", () => {
  const cluster = irreplaceable();
  say(cluster, "db1", { server: { engine: "mysql", report: { state: "unresponsive" } } });
  causesAfter(cluster, { db1: { ...FULL, commitWaitMs: stallMs } });
  const [full, stalled] = listProblems(cluster.state);
  expect(full).toMatchObject({ code: "disk-full", remedy: expect.not.stringContaining("PURGE") });
  expect(stalled).toMatchObject({ code: "commit-stalled", commands: [] });
});

test("a primary's server that answers nothing is not said to have a failed disk, because a lock looks the same", () => {
  const cluster = runningCluster();
  const health = { ...UNKNOWN_HEALTH, commitWaitMs: stallMs - 1_000 };
  say(cluster, "db1", { server: { report: { state: "unresponsive" }, health } });
  live(cluster, 100);
  expect(listProblems(cluster.state).find(({ code }) => code === "commit-stalled")).toMatchObject({
    detail: "Commits on db1 may hang: its server does not answer its agent.",
    remedy: expect.stringContaining("whether a session has locked a system table"),
  });
});
