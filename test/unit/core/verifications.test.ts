/** Spec: VERIFY-1, VERIFY-2 */
import { expect, test } from "vitest";
import { lastGoodJob, listJobs } from "#shared/core/cluster/jobs/records.ts";
import { backupSummary, backupWarnings } from "#shared/core/cluster/problems/backups.ts";
import { evaluateProduction } from "#shared/core/cluster/views/production.ts";
import { step } from "#shared/core/cluster/step.ts";
import { type JobRecord, type JobRequest, type ListedJobKind, newJobRun } from "#shared/domain/jobs.ts";
import { ask, type Cluster, MEMBERS, poll, runningCluster, send } from "./builders.ts";
import { killServer, live, restartCoordinator, say } from "./living.ts";
import type { RecoveryWindow, JobRun } from "#shared/domain/messages.ts";

const HOUR_MS = 3_600_000;

function equipped(canRestore = true): Cluster {
  const cluster = runningCluster();
  const backup = { tool: "command", needsPrimary: false, canRestore } as const;
  for (const host of MEMBERS) say(cluster, host, { backup });
  live(cluster, 3_000);
  return cluster;
}

function request(cluster: Cluster, asked: JobRequest): string {
  const { at, wallMs } = cluster.state.live;
  const { state, answer } = step(cluster.state, { kind: "job", at, wallMs, request: asked, by: "admin" });
  cluster.state = state;
  return answer.kind === "refused" ? answer.refusal.detail : "";
}

const begin = (cluster: Cluster, job: ListedJobKind, member: string | null = null) =>
  request(cluster, { kind: "begin", job, member });

function orderFor(cluster: Cluster, host: string, job: ListedJobKind): string | undefined {
  const { answer } = poll(cluster, host);
  return answer.kind === "reply" ? answer.reply.jobs?.[job] : undefined;
}

/** The agent reports the end of the job under way. */
function end(cluster: Cluster, job: ListedJobKind, label: string, code = ""): void {
  const host = listJobs(cluster.state, job)[0]!.member;
  const run: JobRun = { ...newJobRun(orderFor(cluster, host, job)!), state: code ? "failed" : "done", label, code };
  say(cluster, host, { jobs: { ...cluster.polls[host]?.jobs, [job]: run } });
  live(cluster, 100);
}

function carryOut(cluster: Cluster, job: ListedJobKind, label: string, code = ""): void {
  expect(begin(cluster, job)).toBe("");
  live(cluster, 1_000);
  end(cluster, job, label, code);
}

/** As if all that is recorded had happened so much earlier. */
function age(cluster: Cluster, ms: number): void {
  const { durable } = cluster.state;
  const earlier = (record: JobRecord): JobRecord => ({
    ...record,
    startedWallMs: record.startedWallMs - ms,
    endedWallMs: record.endedWallMs! - ms,
  });
  const { records, verifications = [] } = durable.backups!;
  const backups = { due: {}, records: records.map(earlier), verifications: verifications.map(earlier) };
  cluster.state = { ...cluster.state, durable: { ...durable, backups } };
  live(cluster, 100);
}

function schedule(cluster: Cluster, verifyBackupEveryMs: number): void {
  send(cluster, { kind: "settings", change: { verifyBackupEveryMs }, by: "admin" });
}

const listed = ({ state }: Cluster) =>
  listJobs(state, "verify").map((each) => `${each.member} ${each.code || each.state}`);
const good = ({ state }: Cluster) => lastGoodJob(state, "backup")?.label;
const warnings = ({ state }: Cluster) =>
  backupWarnings(state).flatMap(({ code }) => (code.startsWith("verification") ? code : []));

test("a replica verifies a backup by restoring it, and the result survives a coordinator restart", () => {
  const cluster = equipped();
  carryOut(cluster, "backup", "/mnt/a/first");
  carryOut(cluster, "verify", "/srv/a/first");
  const { proved } = backupSummary(cluster.state)!.backups.verification!;
  expect(proved).toMatchObject({ label: "/srv/a/first", member: "db2", tookMs: 1_050 });
  restartCoordinator(cluster);
  expect(lastGoodJob(cluster.state, "backup")?.verified).toBe("passed");
  expect(listed(cluster)).toEqual(["db2 done"]);
});

// Spec: VALIDATE-3
test("the production checklist reports backups as insufficient, even if verified, while the log archive allows no point-in-time recovery", () => {
  const cluster = equipped();
  carryOut(cluster, "backup", "first");
  carryOut(cluster, "verify", "first");
  schedule(cluster, 7 * 86_400_000);
  const lackWith = (windows?: RecoveryWindow[]) => {
    const archive = windows && { windows, failing: null, gap: null, ageMs: 0, epoch: cluster.state.durable.epoch };
    say(cluster, "db1", { backup: { ...cluster.polls["db1"]!.backup!, archive } });
    live(cluster, 100);
    const items = evaluateProduction(cluster.state, { isSelfHosted: false, webhooks: [], backup: null });
    return items.find(({ topic }) => topic === "backups")?.lacks;
  };
  expect(lackWith()).toBe("no-archive");
  expect(lackWith([])).toBe("no-window");
  expect(lackWith([{ fromWallMs: 100, toWallMs: 100 }])).toBe("no-window");
  expect(lackWith([{ fromWallMs: 100, toWallMs: 200 }])).toBeNull();
});

test("the replica that has made the backup verifies it, because it has the keys", () => {
  const cluster = equipped();
  for (const member of ["db2", "db3", "db1"]) {
    begin(cluster, "backup", member);
    end(cluster, "backup", member);
    carryOut(cluster, "verify", member);
  }
  expect(listed(cluster)).toEqual(["db3 done", "db3 done", "db2 done"]);
});

test("a backup that fails verification does not count as good, and no replica is restored from it, until it passes", () => {
  const cluster = equipped();
  carryOut(cluster, "backup", "1F");
  carryOut(cluster, "backup", "1F_2D in repo1, 1F_3D in repo2");
  carryOut(cluster, "verify", "1F_3D", "damaged");
  expect([good(cluster), warnings(cluster)]).toEqual(["1F", ["verification-failed"]]);
  expect(ask(cluster, { kind: "datasource-restore", member: "db3" }).answer).toMatchObject({
    refusal: { detail: expect.stringContaining("has failed its verification") },
  });
  carryOut(cluster, "verify", "1F_3D", "no-space");
  expect(backupWarnings(cluster.state).at(-1)?.detail).toContain("does not count as good");
  carryOut(cluster, "verify", "1F_3D");
  expect([good(cluster), warnings(cluster)]).toEqual(["1F_2D in repo1, 1F_3D in repo2", []]);
  carryOut(cluster, "verify", "1F", "damaged");
  expect(good(cluster)).toContain("1F_2D");
});

test.each(["no-space", "no-memory", "interrupted", "tool-failed"])(
  "if a verification fails with %s, the backup still counts as good, and the next verification runs on another host",
  (code) => {
    const cluster = equipped();
    carryOut(cluster, "backup", "first");
    carryOut(cluster, "verify", "first", code);
    expect([good(cluster), warnings(cluster)]).toEqual(["first", ["verification-failed"]]);
    begin(cluster, "verify");
    expect(listed(cluster)[0]).toBe("db3 running");
  },
);

test.each([
  ["switch", (cluster: Cluster) => ask(cluster, { kind: "switch", to: "db3" })],
  ["failover", (cluster: Cluster) => killServer(cluster, "db1")],
])(
  "a %s aborts a scheduled verification of a backup without a warning, and the verification is started again later",
  (_, move) => {
    const cluster = equipped();
    carryOut(cluster, "backup", "first");
    schedule(cluster, 24 * HOUR_MS);
    expect(orderFor(cluster, "db2", "verify")).toBeDefined();
    move(cluster);
    poll(cluster, "db1");
    expect(orderFor(cluster, "db2", "verify")).toBeUndefined();
    live(cluster, 20_000);
    expect([listed(cluster), warnings(cluster)]).toEqual([["db2 gave-way"], []]);
    live(cluster, 11_000);
    expect(listed(cluster)).toEqual([expect.stringContaining("running"), "db2 gave-way"]);
  },
);

test("scheduled verification starts after the first backup, repeats at its interval, and after finding damage waits for a new backup", () => {
  const cluster = equipped();
  schedule(cluster, 24 * HOUR_MS);
  begin(cluster, "backup");
  live(cluster, 1_000);
  expect(listed(cluster)).toEqual([]);
  end(cluster, "backup", "first");
  end(cluster, "verify", "first");
  age(cluster, 23 * HOUR_MS);
  expect(listed(cluster)).toEqual(["db2 done"]);
  age(cluster, HOUR_MS);
  end(cluster, "verify", "first", "damaged");
  age(cluster, 5 * HOUR_MS);
  expect(listed(cluster)).toEqual(["db2 damaged", "db2 done"]);
  carryOut(cluster, "backup", "second");
  expect(listed(cluster)[0]).toBe("db2 running");
});

test("each time that a backup's verification fails for lack of memory, the pause before the next attempt grows", () => {
  const cluster = equipped();
  carryOut(cluster, "backup", "first");
  schedule(cluster, 24 * HOUR_MS);
  for (const pauseMs of [30_000, 120_000, 480_000]) {
    end(cluster, "verify", "", "no-memory");
    age(cluster, pauseMs - 1_000);
    expect(listed(cluster)[0]).toContain("no-memory");
    age(cluster, 1_000);
  }
  expect(listed(cluster)[0]).toContain("running");
});

test("a verification that no member can run is reported as overdue after an hour", () => {
  const cluster = equipped(false);
  carryOut(cluster, "backup", "first");
  schedule(cluster, 24 * HOUR_MS);
  expect(warnings(cluster)).toEqual([]);
  age(cluster, HOUR_MS + 1_000);
  expect([listed(cluster), warnings(cluster)]).toEqual([[], ["verification-overdue"]]);
  schedule(cluster, 0);
  expect(warnings(cluster)).toEqual([]);
});
