/** Spec: BACKUP-1 */
import { expect, test } from "vitest";
import { activePrimary } from "#shared/core/cluster/members/datasources.ts";
import { listJobs } from "#shared/core/cluster/jobs/records.ts";
import { backupSummary, backupWarnings } from "#shared/core/cluster/problems/backups.ts";
import { step } from "#shared/core/cluster/step.ts";
import { type JobRequest, newJobRun } from "#shared/domain/jobs.ts";
import { ask, type Cluster, MEMBERS, poll, runningCluster, send } from "./builders.ts";
import { killServer, live, restartCoordinator, say } from "./living.ts";
import type { BackupReport, JobRun } from "#shared/domain/messages.ts";

function report(cluster: Cluster, hosts: readonly string[], more: Partial<BackupReport> = {}): void {
  const usual = { tool: "command", needsPrimary: false, canRestore: true } as const;
  for (const host of hosts) say(cluster, host, { backup: { ...usual, ...cluster.polls[host]?.backup, ...more } });
  live(cluster, 100);
}

function equipped(more: Partial<BackupReport> = {}): Cluster {
  const cluster = runningCluster();
  report(cluster, MEMBERS, more);
  live(cluster, 3_000);
  return cluster;
}

function request(cluster: Cluster, asked: JobRequest): string {
  const { state, answer } = step(cluster.state, {
    kind: "job",
    at: cluster.atMs,
    wallMs: cluster.atMs,
    request: asked,
    by: "admin",
  });
  cluster.state = state;
  return answer.kind === "refused" ? answer.refusal.detail : "";
}

function orderFor(cluster: Cluster, host: string): string | undefined {
  const { answer } = poll(cluster, host);
  return answer.kind === "reply" ? answer.reply.jobs?.backup : undefined;
}

function tell(cluster: Cluster, host: string, state: JobRun["state"], id = orderFor(cluster, host) ?? ""): void {
  const backup = { ...newJobRun(id), state, bytes: 5, totalBytes: 9, code: state === "failed" ? "no-space" : "" };
  say(cluster, host, { jobs: { backup } });
  live(cluster, 100);
}

const begin = (cluster: Cluster, member: string | null = null) =>
  request(cluster, { kind: "begin", job: "backup", member });
const listed = ({ state }: Cluster) =>
  listJobs(state, "backup").map((each) => `${each.member} ${each.code || each.state}`);
const warnings = ({ state }: Cluster) => backupWarnings(state).map(({ code }) => code);

test("without a backup tool, a backup is refused and there are no backup warnings", () => {
  const cluster = runningCluster();
  expect(begin(cluster)).toContain("names no backup tool");
  expect([backupSummary(cluster.state), warnings(cluster)]).toEqual([undefined, []]);
});

test("a backup succeeds when its agent reports it, also after a coordinator restart, and is later reported as old", () => {
  const cluster = equipped();
  begin(cluster, "db3");
  expect(begin(cluster, "db2")).toContain("under way on 'db3'");
  expect(orderFor(cluster, "db2")).toBeUndefined();
  tell(cluster, "db2", "done", orderFor(cluster, "db3"));
  tell(cluster, "db3", "running");
  expect(listJobs(cluster.state, "backup")).toMatchObject([{ state: "running", epoch: 1, bytes: 5, totalBytes: 9 }]);
  expect(warnings(cluster)).toEqual(["backup-old"]);
  restartCoordinator(cluster);
  tell(cluster, "db3", "done");
  expect([listed(cluster), warnings(cluster), orderFor(cluster, "db3")]).toEqual([["db3 done"], [], undefined]);
  send(cluster, { kind: "settings", change: { maxBackupAgeMs: 1_000 }, by: "admin" });
  live(cluster, 5_000);
  expect(warnings(cluster)).toEqual(["backup-old"]);
});

test("backup timers that fire on all hosts start only one backup, and after a failed backup the next runs on another replica", () => {
  const cluster = equipped();
  report(cluster, ["db1"], { due: "monday" });
  tell(cluster, "db2", "failed");
  report(cluster, MEMBERS, { due: "monday" });
  expect([listed(cluster), warnings(cluster)]).toEqual([["db2 no-space"], ["backup-failed", "backup-old"]]);
  report(cluster, MEMBERS, { due: "tuesday" });
  tell(cluster, "db3", "done");
  report(cluster, MEMBERS, { due: "wednesday" });
  expect(listed(cluster)).toEqual(["db3 running", "db3 done", "db2 no-space"]);
});

// Spec: BACKUP-2
test.each([
  ["switch", (cluster: Cluster) => ask(cluster, { kind: "switch", to: "db2" })],
  ["failover", (cluster: Cluster) => killServer(cluster, "db1")],
])("a scheduled backup on the primary is aborted by a %s, and runs again on the new primary", (_, move) => {
  const cluster = equipped({ needsPrimary: true });
  expect(begin(cluster, "db2")).toContain("`datasource db1 backup`");
  report(cluster, MEMBERS, { due: "monday" });
  move(cluster);
  expect(orderFor(cluster, "db1")).toBeUndefined();
  live(cluster, 2_000);
  expect(activePrimary(cluster.state)).toBe("db2");
  live(cluster, 30_000);
  expect(listed(cluster)).toEqual(["db2 running", "db1 gave-way"]);
});

test("warns of a primary without the backup tool, and fails a scheduled backup that no member can make", () => {
  const cluster = runningCluster();
  report(cluster, ["db2"], { needsPrimary: true, due: "monday" });
  expect(warnings(cluster)).toContain("backup-tool-missing");
  live(cluster, 65_000);
  expect(listed(cluster)).toEqual(["db1 no-member"]);
});

test("agents are no longer told to run a cancelled backup, and many cancelled backups never push the last good one off the list", () => {
  const cluster = equipped();
  begin(cluster);
  tell(cluster, "db2", "done");
  for (let count = 0; count < 30; count += 1)
    expect(begin(cluster) + request(cluster, { kind: "cancel", job: "backup" })).toBe("");
  expect([orderFor(cluster, "db2"), listed(cluster).length, warnings(cluster)]).toEqual([undefined, 21, []]);
});

test("a running backup survives a short silence of its agent, and fails after a long one", () => {
  const cluster = equipped();
  begin(cluster);
  live(cluster, 60_000, { silent: ["db2"] });
  expect(listed(cluster)).toEqual(["db2 running"]);
  live(cluster, 61_000, { silent: ["db2"] });
  expect(listed(cluster)).toEqual(["db2 manager-stopped"]);
});

// Spec: BACKUP-3
test("`datasource restore` is accepted only for a replica whose agent supports it", () => {
  const cluster = equipped();
  report(cluster, ["db3"], { canRestore: false });
  const answers = ["db1", "db3", "db2"].map(
    (member) => ask(cluster, { kind: "datasource-restore", member }).answer.kind,
  );
  expect(answers).toEqual(["refused", "refused", "accepted"]);
  expect(poll(cluster, "db2").answer).toMatchObject({
    reply: { commands: [{ kind: "provision", fromBackup: true, upstream: { member: "db1" } }] },
  });
  live(cluster, 3_000);
  expect(cluster.state.durable).toMatchObject({ operation: null, members: { db2: { state: "online" } } });
});
