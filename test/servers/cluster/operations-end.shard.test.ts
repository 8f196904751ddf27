/** One dataservice meets what hangs or was left half done. Each case ends, and the operator is told what is true. */
import { appendFileSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { expect } from "vitest";
import { isArchiveBlocked } from "../../../agent/engine/postgres/archive/restore-command.ts";
import { signal } from "../../../agent/os/processes.ts";
import { DATASERVICE, type RealCluster } from "../../support/harness/cluster.ts";
import type { RealMember } from "../../support/harness/postgres.ts";
import { startReadOnly } from "../../support/harness/server.ts";
import { takeBaseBackup } from "../postgres/base-backup.ts";
import { until } from "../../support/harness/until.ts";
import { test } from "../../support/servers/fixtures.ts";
import { configure, query, reload } from "../postgres/members.ts";

/** The archive is empty, and does not answer while this file is in the data directory. */
const HANGS = "archive-hangs";
const RESTORE_COMMAND = `restore_command = 'while test -e ${HANGS}; do sleep 0.2; done; false'`;
const WAIT_MS = 60_000;

let cluster: RealCluster;

test.beforeAll(async ({ stage }) => {
  cluster = await stage.cluster({
    create: { durability: "sync", sync: { k: 1, onLoss: "degrade" } },
    startServers: (members, pristine) => {
      for (const member of members) configure(member, [RESTORE_COMMAND]);
      return startReadOnly(members, pristine);
    },
  });
  await cluster.untilOnline();
  await cluster.untilSettled();
});

async function rex(...words: string[]): Promise<string> {
  const { status, stdout, stderr } = await cluster.rex(words);
  expect({ status, stdout, stderr }).toMatchObject({ status: 0 });
  return stdout;
}

/** Returns a function that lists the events from now on. */
async function watchEvents() {
  const { last } = await cluster.client.events(DATASERVICE, Number.MAX_SAFE_INTEGER);
  return async () => (await cluster.client.events(DATASERVICE, last)).events;
}

const STREAMS = "FROM pg_stat_replication WHERE application_name IN ('db1', 'db2', 'db3')";

/** Returns a function that restores the file, and does not reload it. */
function rejectStreams(primary: RealMember): () => void {
  const rules = join(primary.dataDirectory, "pg_hba.conf");
  const before = readFileSync(rules, "utf8");
  writeFileSync(rules, `host replication all all reject\n${before}`);
  reload(primary);
  return () => writeFileSync(rules, before);
}

// Spec: SYNC-3, SYNC-5
test("with `degrade`, commits continue although the WAL senders hang", async () => {
  const primary = cluster.member("db1");
  await until("two acknowledge", async () => (await cluster.untilSettled()).durability.members.length === 2);
  const events = await watchEvents();
  const senders = (await query(primary, `SELECT pid ${STREAMS}`)).map(({ pid }) => Number(pid));
  // Otherwise the replicas get new senders, and acknowledge the commit, before `silent_ms` is over.
  const restoreRules = rejectStreams(primary);
  for (const pid of senders) signal(pid, "SIGSTOP");
  try {
    await query(primary, "CREATE TABLE kept AS SELECT 1 AS n");
    const degraded = (await events()).find(({ kind }) => kind === "sync-degraded");
    expect(degraded?.data).toMatchObject({ k: 1, available: 0, onLoss: "degrade" });
  } finally {
    for (const pid of senders) signal(pid, "SIGCONT");
    restoreRules();
    reload(primary);
  }
  await cluster.untilOnline();
  await rex("set", "durability", "async");
});

// Spec: CHOOSE-10, STATE-4
test("a cleanly stopped primary rejoins automatically, although no replica was streaming when it shut down", async () => {
  const primary = cluster.member("db1");
  const { epoch } = await cluster.untilSettled();
  const events = await watchEvents();
  // As when all servers are shut down at once: nobody receives the shutdown checkpoint.
  const restoreRules = rejectStreams(primary);
  await until("no stream", async () => {
    return (await query(primary, `SELECT pg_terminate_backend(pid) ${STREAMS}`)).length === 0;
  });
  restoreRules();
  await cluster.host("db1").stopServer("fast");
  await cluster.untilPrimary({ afterEpoch: epoch });
  await cluster.untilOnline();
  expect((await events()).map(({ kind }) => kind)).toContain("tail-salvaged");
});

// Spec: CHOOSE-8
test("a hanging restore_command does not keep replicas from following the new primary, and is reported when it delays streaming", async () => {
  const { primary, epoch } = await cluster.untilOnline();
  const replicas = cluster.servers.map(({ member }) => member).filter((name) => name !== primary);
  for (const name of replicas) writeFileSync(join(cluster.member(name).dataDirectory, HANGS), "");
  await cluster.host(primary ?? "").kill();
  const after = await cluster.untilPrimary({ afterEpoch: epoch });
  const other = replicas.find((name) => name !== after.primary);
  await cluster.untilOnline(() => [primary ?? ""]);
  await until(
    "its archive opens",
    { deadlineMs: WAIT_MS },
    () => !isArchiveBlocked(cluster.member(other ?? "").dataDirectory),
  );
  await query(cluster.member(after.primary ?? ""), `SELECT pg_terminate_backend(pid) ${STREAMS}`);
  const named = async () => {
    const { problems } = await cluster.status();
    return problems.flatMap(({ code, member }) => (code === "restore-command-hangs" ? [member] : []));
  };
  await until("the problem", { deadlineMs: WAIT_MS }, async () => (await named()).includes(other ?? ""));
  expect((await cluster.rex(["ls"])).stderr).toContain(`${other}: it waits for its WAL archive`);
  for (const name of replicas) rmSync(join(cluster.member(name).dataDirectory, HANGS));
  await cluster.untilOnline(() => [primary ?? ""]);
  await until("the end of the problem", async () => (await named()).length === 0);
});

// Spec: OPEN-4
test("`recover` of a primary that is being restored to a point in time is refused, and names the target", async () => {
  const name = (await cluster.status()).primary ?? "";
  const [host, member] = [cluster.host(name), cluster.member(name)];
  await rex("set", "policy", "maintenance");
  const restore = await takeBaseBackup(member, host.plan.server?.binDirectory ?? "");
  const [now] = await query(member, "SELECT clock_timestamp()::text AS time");
  await query(member, "DELETE FROM kept");
  await host.kill();
  await until("no primary", async () => (await cluster.status()).primary === null);
  await restore();
  const target = `recovery_target_time = '${String(now?.["time"])}'`;
  appendFileSync(join(member.dataDirectory, "postgresql.conf"), `${target}\nrecovery_target_action = promote\n`);
  rmSync(join(member.dataDirectory, "standby.signal"));
  writeFileSync(join(member.dataDirectory, "recovery.signal"), "");

  const { status, stdout } = await cluster.rex(["datasource", name, "recover"]);
  expect({ status, stdout }).toEqual({ status: 1, stdout: expect.stringContaining(target) });
  expect(host.servers).toEqual([]);

  // The remedy, as the manual has it.
  const events = await watchEvents();
  await host.endAgent();
  await host.launchServer();
  await until("the end of the restore", async () => {
    return (await query(member, "SELECT pg_is_in_recovery() AS value"))[0]?.["value"] === false;
  });
  await host.stopServer("fast");
  await host.startAgent();
  await until("its agent is heard", async () => {
    return (await events()).some(({ kind }) => kind === "agent-started");
  });
  await rex("datasource", name, "shun");
  await rex("datasource", name, "welcome", "--force", "--yes");
  await rex("recover");
  expect(await query(member, "SELECT n FROM kept")).toEqual([{ n: 1 }]);
  await rex("set", "policy", "automatic");
  await until("the replicas are out", async () => {
    return (await cluster.status()).datasources.every((each) => each.member === name || each.state !== "online");
  });
  await rex("recover");
  await cluster.untilOnline();
  for (const each of cluster.servers)
    expect(await query(cluster.member(each.member), "TABLE kept")).toEqual([{ n: 1 }]);
});
