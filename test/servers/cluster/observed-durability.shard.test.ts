/** Synchronous durability that is undone behind the agents' backs, on one dataservice of real servers. */
import { execFileSync } from "node:child_process";
import { appendFileSync, chownSync, mkdirSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { expect, onTestFinished } from "vitest";
import { MEMBER_FILE } from "../../../agent/engine/postgres/files/configuration.ts";
import type { Status } from "#shared/protocol/api.ts";
import type { RealCluster } from "../../support/harness/cluster.ts";
import { freezeAll, thawAll } from "../../support/harness/freeze.ts";
import { fixedPorts } from "../../support/harness/ports.ts";
import type { RealMember } from "../../support/harness/postgres.ts";
import { launchServer, stopServer } from "../../support/harness/server.ts";
import { notYet, until } from "../../support/harness/until.ts";
import { test } from "../../support/servers/fixtures.ts";
import { connect, query, reload } from "../postgres/members.ts";

const CLAIM = "acknowledge every commit";
const WAIT = { deadlineMs: 60_000, everyMs: 50 };

function serverOf(cluster: RealCluster, name: string) {
  const { server } = cluster.host(name).plan;
  if (!server) throw new Error(`${name} has no server`);
  return server;
}

function untilSo<T>(awaited: string, look: () => Promise<T>, isSo: (seen: T) => boolean): Promise<T> {
  return until(awaited, WAIT, async () => {
    const seen = await look();
    return isSo(seen) ? seen : notYet(JSON.stringify(seen));
  });
}

function untilClaimed(cluster: RealCluster): Promise<Status> {
  const isClaimed = ({ durability: { settled, doubt, members }, problems }: Status) =>
    settled && !doubt && members.length === 2 && problems?.length === 0;
  return untilSo("the claim", () => cluster.status(), isClaimed);
}

function untilProblem(cluster: RealCluster, code: string): Promise<Status> {
  return untilSo(
    code,
    () => cluster.status(),
    ({ problems }) => problems.some((each) => each.code === code),
  );
}

async function eventsOf(cluster: RealCluster): Promise<Record<string, unknown>[]> {
  const { events } = await cluster.client.events((await cluster.status()).dataservice, 0);
  return events.map(({ kind, data }) => Object.assign({ kind }, data));
}

function untilNames(primary: RealMember, start: string) {
  const look = async () =>
    String((await query(primary, "SHOW synchronous_standby_names"))[0]?.["synchronous_standby_names"]);
  return untilSo(start, look, (names) => names.startsWith(start));
}

/** Stalls the links to both members, and expects that a commit then waits. `stranger` has flushed it meanwhile. */
async function expectCommitWaits(primary: RealMember, stranger?: RealMember): Promise<void> {
  const slots = await query(primary, "SELECT active_pid AS pid FROM pg_replication_slots WHERE active");
  expect(slots).toHaveLength(2);
  const client = await connect(primary);
  const signal = (name: string) => slots.forEach(({ pid }) => process.kill(Number(pid), name));
  signal("SIGSTOP");
  const commit = client.query("INSERT INTO kept VALUES (1)");
  try {
    const waiting = () => query(primary, "SELECT FROM pg_stat_activity WHERE wait_event = 'SyncRep'");
    await untilSo("a commit that waits", waiting, (rows) => rows.length === 1);
    const flushed = "SELECT FROM pg_stat_replication WHERE flush_lsn >= pg_current_wal_flush_lsn()";
    if (stranger)
      await untilSo(
        "the stranger's reply",
        () => query(primary, flushed),
        (rows) => rows.length === 1,
      );
    expect(await waiting()).toHaveLength(1);
  } finally {
    signal("SIGCONT");
  }
  await commit;
  await client.end();
}

/** A base backup of db3, not started yet. It is stopped and removed when the test ends. */
async function copyOfReplica(cluster: RealCluster): Promise<RealMember> {
  const { member, binDirectory, account } = serverOf(cluster, "db3");
  const [port = 0] = await fixedPorts(1);
  const dataDirectory = `${member.dataDirectory}-reports`;
  mkdirSync(dataDirectory, { mode: 0o700 });
  if (account) chownSync(dataDirectory, account.uid, account.gid);
  const from = ["-h", member.host, "-p", String(member.port), "-U", "postgres"];
  execFileSync(join(binDirectory, "pg_basebackup"), [...from, "-D", dataDirectory, "-c", "fast", "-N"], {
    cwd: "/",
    ...account,
  });
  // As a snapshot of the disk has it.
  execFileSync("cp", ["-p", join(member.dataDirectory, MEMBER_FILE), dataDirectory]);
  const copy = { ...member, name: "reports", port, dataDirectory, logFile: `${member.logFile}.reports` };
  onTestFinished(async () => {
    await stopServer(copy, "fast");
    rmSync(dataDirectory, { recursive: true, force: true });
  });
  return copy;
}

let shared: RealCluster;
let primary: RealMember;

// Spec: WATCH-3
test("`set durability sync` is refused with synchronous_commit = local, and succeeds after the remedy", async ({
  stage,
}) => {
  shared = await stage.cluster({});
  primary = serverOf(shared, "db1").member;
  await shared.untilOnline();
  await query(primary, "CREATE TABLE kept (n int)");
  const file = join(primary.dataDirectory, "postgresql.conf");
  const before = readFileSync(file);
  onTestFinished(() => writeFileSync(file, before));
  appendFileSync(file, "\nsynchronous_commit = local\n");
  reload(primary);
  const { status, stdout, stderr } = await shared.rex(["set", "durability", "sync", "1"]);
  expect({ failed: status !== 0, isPromised: stdout.includes("IS SYNCHRONOUS") }).toEqual({
    failed: true,
    isPromised: false,
  });
  const said = stderr.includes("local") ? stderr : (await shared.rex(["set", "durability", "sync", "1"])).stderr;
  expect(said).toContain("synchronous_commit is local for the server");
  for (const [statement] of said.matchAll(/(?:ALTER|SELECT) [^;]+;/g)) await query(primary, statement);
  const ask = () => shared.rex(["set", "durability", "sync", "1"]);
  await untilSo("the promise", ask, (ended) => ended.stdout.includes("IS SYNCHRONOUS"));
  await untilClaimed(shared);
  expect((await shared.rex(["ls"])).stderr).toContain(CLAIM);
});

// Spec: WATCH-1
test("after ALTER SYSTEM RESET ALL the agent restores synchronous replication, and an event says for how long it was off", async () => {
  const before = (await eventsOf(shared)).length;
  // Between the two steps the agent would put the file right, and there would be no gap.
  const agent = await freezeAll("the agent of db1", () => [shared.host("db1").agentPid].filter((pid) => pid !== null));
  try {
    await query(primary, "ALTER SYSTEM RESET ALL");
    reload(primary);
    await untilSo(
      "no names",
      () => query(primary, "SHOW synchronous_standby_names"),
      ([row]) => row?.["synchronous_standby_names"] === "",
    );
  } finally {
    thawAll(agent);
  }
  const events = await untilSo(
    "the end of the gap",
    async () => (await eventsOf(shared)).slice(before),
    (all) =>
      all.some(({ kind }) => kind === "durability-regained") &&
      all.some(({ kind, code }) => kind === "condition-restored" && code === "standby-names-changed"),
  );
  expect(
    events.filter(({ code, kind }) => kind === "condition-restored" && code === "standby-names-changed"),
  ).toMatchObject([{ member: "db1", breaks: ["G2"], gapMs: expect.any(Number) }]);
  await untilClaimed(shared);
  expect(await query(primary, "SHOW restart_after_crash")).toEqual([{ restart_after_crash: "off" }]);
  await expectCommitWaits(primary);
});

// Spec: SYNC-10
test("a copy of a replica that streams under the original's name is reported, and its acknowledgement alone completes no commit", async () => {
  const software = serverOf(shared, "db3");
  const copy = await copyOfReplica(shared);
  appendFileSync(join(copy.dataDirectory, "postgresql.auto.conf"), "primary_slot_name = ''\n");
  await launchServer(copy, software);
  await untilProblem(shared, "stranger-streams");
  await untilNames(primary, "ANY 2 ");
  // The agent ends all streams when it changes the number.
  const changing = "SELECT FROM pg_stat_activity WHERE application_name = 'interrex-sync'";
  await untilSo(
    "the end of the change",
    () => query(primary, changing),
    (rows) => rows.length === 0,
  );
  const streams = "SELECT FROM pg_stat_replication WHERE application_name IN ('db2', 'db3') AND state = 'streaming'";
  await untilSo(
    "all streams",
    () => query(primary, streams),
    (rows) => rows.length === 3,
  );
  await expectCommitWaits(primary, copy);

  // The remedy.
  const [{ primary_conninfo: conninfo } = {}] = await query(copy, "SHOW primary_conninfo");
  await query(copy, `ALTER SYSTEM SET primary_conninfo = $$${String(conninfo).replace(/application_name=\S+/, "")}$$`);
  reload(copy);
  await untilNames(primary, "ANY 1 ");
  await untilClaimed(shared);
});

// Spec: SYNC-10
test("a rebooted replica returns to ONLINE even if a server copied from it has taken its replication slot meanwhile", async () => {
  const copy = await copyOfReplica(shared);
  await shared.host("db3").crash();
  await launchServer(copy, serverOf(shared, "db3"));
  const taken = () => query(primary, "SELECT FROM pg_replication_slots WHERE slot_name = 'interrex_db3' AND active");
  await untilSo("the copy's stream", taken, (rows) => rows.length === 1);
  await shared.host("db3").start();
  await untilProblem(shared, "stranger-streams");
  await shared.untilOnline();
  await untilNames(primary, "ANY 2 ");
  await stopServer(copy, "fast");
  await untilClaimed(shared);
});

// Spec: WATCH-3, WATCH-4
test("if a role has synchronous_commit = off, `ls` says that not every commit waits, and a later failover warns of lost commits", async () => {
  await query(primary, "ALTER ROLE postgres SET synchronous_commit = off");
  await untilProblem(shared, "commits-do-not-wait");
  const { stderr } = await shared.rex(["ls"]);
  expect(stderr).toContain("Durability: sync, but not for every commit");
  expect(stderr).not.toContain(CLAIM);
  await shared.host("db1").crash();
  await shared.untilPrimary({ afterEpoch: 1 });
  const events = await eventsOf(shared);
  expect(events.filter(({ kind }) => kind === "commits-unprotected")).toMatchObject([{ deposed: "db1" }]);
  expect(events.findLast(({ kind }) => kind === "reign-ended")).toMatchObject({ proof: "expired" });
});

// Spec: WATCH-1, WATCH-4
test("a failover after ALTER SYSTEM RESET ALL loses no row that was acknowledged under sync", async ({ ownStage }) => {
  const cluster = await ownStage.cluster({});
  const first = serverOf(cluster, "db1").member;
  await cluster.untilOnline();
  await query(first, "CREATE TABLE kept (n int)");
  expect((await cluster.rex(["set", "durability", "sync", "1"])).status).toBe(0);
  await query(first, "ALTER SYSTEM RESET ALL");
  reload(first);
  const isRepaired = (all: Record<string, unknown>[]) => all.some(({ kind }) => kind === "condition-restored");
  await untilSo("the repair", () => eventsOf(cluster), isRepaired);
  await untilNames(first, "ANY 1 ");
  await untilClaimed(cluster);
  await expectCommitWaits(first);
  for (let n = 2; n <= 20; n += 1) await query(first, `INSERT INTO kept VALUES (${n})`);
  await cluster.host("db1").crash();
  await cluster.untilPrimary({ afterEpoch: 1 });
  const successor = serverOf(cluster, String((await cluster.status()).primary)).member;
  expect(await query(successor, "SELECT count(*)::int AS n FROM kept")).toEqual([{ n: 20 }]);
});
