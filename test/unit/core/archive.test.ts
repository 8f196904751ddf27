/** Spec: WINDOW-1, WINDOW-2, WINDOW-3, WINDOW-4 */
import { expect, test } from "vitest";
import { archiveSummary } from "#shared/core/cluster/jobs/archive.ts";
import { activePrimary } from "#shared/core/cluster/members/datasources.ts";
import { getBackups, findJobOrder } from "#shared/core/cluster/jobs/records.ts";
import { listProblems } from "#shared/core/cluster/problems/problems.ts";
import { evaluateReadiness } from "#shared/core/cluster/views/readiness.ts";
import { newLiveState } from "#shared/core/cluster/state/state.ts";
import { newJobRun } from "#shared/domain/jobs.ts";
import { ask, type Cluster, MEMBERS, runningCluster, send } from "./builders.ts";
import { killServer, live, say } from "./living.ts";
import type { ArchiveReport, BackupReport } from "#shared/domain/messages.ts";

const WINDOWS = [{ fromWallMs: 100, toWallMs: 2_000 }];
const GAP = { detail: "000000010000000000000007 is missing" };
const FAILING = { forMs: 15_000, detail: "No space left on device" };

function report(cluster: Cluster, host: string, more: Partial<BackupReport>): void {
  const usual = { tool: "command", needsPrimary: false, canRestore: true } as const;
  say(cluster, host, { backup: { ...usual, ...cluster.polls[host]?.backup, ...more } });
}

function observe(cluster: Cluster, host: string, more: Partial<ArchiveReport> = {}): void {
  const { epoch } = cluster.state.durable;
  report(cluster, host, { archive: { windows: WINDOWS, failing: null, gap: null, ageMs: 0, epoch, ...more } });
  live(cluster, 100);
}

function equipped(hasTimer: boolean | undefined): Cluster {
  const cluster = runningCluster();
  for (const host of MEMBERS) report(cluster, host, { hasTimer });
  live(cluster, 3_000);
  observe(cluster, "db1");
  return cluster;
}

function endBackup(cluster: Cluster): void {
  const [record] = getBackups(cluster.state).records;
  const poll = cluster.polls[record?.member ?? ""];
  const id = poll && findJobOrder(cluster.state, "backup", poll);
  if (!poll || !id) throw new Error("no backup is under way");
  say(cluster, poll.host, { jobs: { backup: { ...newJobRun(id), state: "done" } } });
  live(cluster, 100);
}

const shown = ({ state }: Cluster) => archiveSummary(state)?.archive;
const backups = ({ state }: Cluster) => getBackups(state).records.length;
const problems = ({ state }: Cluster, prefix = "archive-") =>
  listProblems(state)
    .filter(({ code }) => code.startsWith(prefix))
    .map(({ code, member }) => [code, member].join(" ").trim());

test("the time ranges for point-in-time recovery come from the primary's report, and never extend into the future", () => {
  const cluster = equipped(true);
  observe(cluster, "db2", { windows: [{ fromWallMs: 1, toWallMs: 3_000 }], gap: GAP });
  live(cluster, 21_000);
  expect(shown(cluster)).toMatchObject({ windows: WINDOWS, member: "db1", isCurrent: true, gap: null });
  const future = [
    { fromWallMs: 100, toWallMs: 1e9 },
    { fromWallMs: 2e9, toWallMs: 3e9 },
  ];
  observe(cluster, "db1", { windows: future });
  expect(shown(cluster)?.windows).toEqual([{ fromWallMs: 100, toWallMs: cluster.state.live.wallMs }]);
});

test("the old primary's point-in-time recovery ranges are shown until the new primary has read the log archive", () => {
  const cluster = equipped(true);
  observe(cluster, "db2", { windows: [], epoch: undefined });
  killServer(cluster, "db1");
  observe(cluster, "db1", { windows: [{ fromWallMs: 100, toWallMs: 3_000 }] });
  live(cluster, 5_000);
  expect(activePrimary(cluster.state)).toBe("db2");
  expect(shown(cluster)).toMatchObject({ windows: WINDOWS, member: "db1", isCurrent: false });
  expect(shown(cluster)?.ageMs).toBeGreaterThanOrEqual(5_000);
  observe(cluster, "db2");
  expect(shown(cluster)).toMatchObject({ member: "db2", isCurrent: true });
});

test("a lasting archive failure on any member is a warning, which survives a restart of its agent", () => {
  const cluster = equipped(true);
  observe(cluster, "db3", { failing: { ...FAILING, forMs: 14_000 } });
  expect(problems(cluster)).toEqual([]);
  observe(cluster, "db3", { failing: FAILING });
  expect(problems(cluster)).toEqual(["archive-unavailable db3"]);
  expect(evaluateReadiness(cluster.state).findings.map(({ code }) => code)).not.toContain("archive-unavailable");
  report(cluster, "db3", { archive: undefined });
  live(cluster, 10_000);
  observe(cluster, "db3", { failing: { ...FAILING, forMs: 0 } });
  expect(shown(cluster)?.failingOn).toEqual(["db3"]);
  observe(cluster, "db3");
  expect(problems(cluster)).toEqual([]);
});

test("the log archive is reported as failing if the primary has not read it for 5 minutes, or the primary's archiver is stuck", () => {
  const cluster = equipped(true);
  observe(cluster, "db1", { ageMs: 301_000 });
  expect([problems(cluster), shown(cluster)?.isCurrent]).toEqual([["archive-unavailable db1"], false]);
  observe(cluster, "db1");
  const health = cluster.polls["db1"]?.server?.health;
  if (!health) throw new Error("no server");
  say(cluster, "db1", { server: { health: { ...health, troubles: [{ code: "archive-failing", detail: "stuck" }] } } });
  live(cluster, 100);
  expect(shown(cluster)?.failingOn).toEqual(["db1"]);
});

test("after a switch, a gap in the log archive is listed as a problem only after a new grace period, and until the gap is gone", () => {
  const cluster = equipped(false);
  observe(cluster, "db1", { gap: GAP });
  live(cluster, 15_000);
  ask(cluster, { kind: "switch", to: "db2" });
  live(cluster, 3_000);
  observe(cluster, "db2", { gap: GAP });
  live(cluster, 15_000);
  expect(problems(cluster)).toEqual([]);
  live(cluster, 6_000);
  expect(problems(cluster)).toEqual(["archive-gap"]);
  observe(cluster, "db2", { failing: { ...FAILING, forMs: 0 } });
  expect(problems(cluster)).toEqual(["archive-gap"]);
  observe(cluster, "db2", { gap: GAP });
  live(cluster, 61_000);
  expect(backups(cluster)).toBe(0);
  observe(cluster, "db2");
  expect(problems(cluster)).toEqual([]);
});

test("a gap in the log archive triggers exactly one backup once archiving works, even if the coordinator restarts afterwards", () => {
  const cluster = equipped(true);
  observe(cluster, "db1", { gap: GAP, failing: FAILING });
  live(cluster, 81_000);
  expect(backups(cluster)).toBe(0);
  observe(cluster, "db1", { gap: GAP });
  endBackup(cluster);
  const { generation, at, wallMs } = cluster.state.live;
  cluster.state = { ...cluster.state, live: { ...newLiveState(generation + 1, wallMs), originAt: at } };
  live(cluster, 100);
  expect(problems(cluster)).toEqual(["archive-gap"]);
  live(cluster, 85_000);
  expect(backups(cluster)).toBe(1);
});

test("repeated gaps in the log archive trigger at most three backups a day, and scheduled backups still run", () => {
  const cluster = equipped(true);
  for (let gaps = 1; gaps <= 4; gaps += 1) {
    observe(cluster, "db1", { gap: GAP });
    live(cluster, 81_000);
    expect(backups(cluster)).toBe(Math.min(gaps, 3));
    if (gaps <= 3) endBackup(cluster);
    observe(cluster, "db1");
  }
  report(cluster, "db1", { due: "monday" });
  live(cluster, 100);
  expect(backups(cluster)).toBe(4);
});

test("a warning appears at once if every host's backup timer is off, unless something else, such as cron, requests backups", () => {
  const unscheduled = (cluster: Cluster) => problems(cluster, "backup-unscheduled").length === 1;
  expect([true, undefined, false].map((hasTimer) => unscheduled(equipped(hasTimer)))).toEqual([false, false, true]);
  const cluster = equipped(true);
  report(cluster, "db1", { due: "by the timer" });
  live(cluster, 100);
  for (const host of MEMBERS) report(cluster, host, { hasTimer: false });
  live(cluster, 100);
  expect(unscheduled(cluster)).toBe(true);
  send(cluster, { kind: "settings", change: { maxBackupAgeMs: 0 }, by: "admin" });
  expect(unscheduled(cluster)).toBe(false);
  send(cluster, { kind: "settings", change: { maxBackupAgeMs: 3_600_000 }, by: "admin" });
  report(cluster, "db1", { due: "by cron" });
  live(cluster, 100);
  expect(unscheduled(cluster)).toBe(false);
});

// Spec: WINDOW-5
test("a member whose storage lacks the newest backup is listed as a problem after a grace period", () => {
  const cluster = equipped(true);
  const newestBackupWallMs = Math.floor(cluster.state.live.wallMs);
  for (const host of MEMBERS) observe(cluster, host, { newestBackupWallMs: host === "db3" ? 0 : newestBackupWallMs });
  live(cluster, 60_000);
  expect(problems(cluster, "backup-missing")).toEqual([]);
  live(cluster, 20_000);
  const missing = listProblems(cluster.state).find(({ code }) => code === "backup-missing");
  expect(missing?.facts).toEqual({ lacking: ["db3"], having: ["db1", "db2", "db4"] });
  observe(cluster, "db3", { newestBackupWallMs });
  expect(problems(cluster, "backup-missing")).toEqual([]);
});

// Spec: WINDOW-5
test("a backup that has vanished from every storage is no longer the last good one", () => {
  const cluster = equipped(true);
  send(cluster, { kind: "job", request: { kind: "begin", job: "backup", member: null }, by: "admin" });
  live(cluster, 100);
  endBackup(cluster);
  expect(evaluateReadiness(cluster.state).backups?.ageMs).toBeTypeOf("number");
  for (const host of MEMBERS) observe(cluster, host, { newestBackupWallMs: 0 });
  live(cluster, 100_000);
  expect(problems(cluster, "backup-")).toEqual(["backup-missing"]);
  expect(evaluateReadiness(cluster.state).backups?.ageMs).toBeNull();
});
