/** One dataservice meets one trouble after another: what it does about each, and what its operator reads. */
import { execSync } from "node:child_process";
import { readFileSync, writeFileSync } from "node:fs";
import { setTimeout as pause } from "node:timers/promises";
import type { Client } from "pg";
import { expect } from "vitest";
import { parseLsn } from "#shared/domain/position.ts";
import { DEFAULT_SETTINGS } from "#shared/domain/settings.ts";
import type { Status } from "#shared/protocol/api.ts";
import { signal, readProcessTitle } from "../../../agent/os/processes.ts";
import { DATASERVICE, FIRST_PRIMARY, type RealCluster } from "../../support/harness/cluster.ts";
import { withSession } from "../../support/harness/session.ts";
import { notYet, until } from "../../support/harness/until.ts";
import { test } from "../../support/servers/fixtures.ts";

const POLL_LIMITS = { deadlineMs: 60_000, everyMs: 100 };
const { maxLossBytes, pollMs, stallMs, ttlMs } = DEFAULT_SETTINGS;

let cluster: RealCluster;

test.beforeAll(async ({ stage }) => {
  // Replicas that are cut off stay candidates, however long a busy machine takes.
  cluster = await stage.cluster({ create: { settings: { silentMs: POLL_LIMITS.deadlineMs } } });
  await cluster.untilOnline();
  await ask(FIRST_PRIMARY, "create table kept(n int) with (autovacuum_enabled = off)");
});

function onMember<T>(name: string, work: (client: Client) => Promise<T>): Promise<T> {
  const port = cluster.servers.find(({ member }) => member === name)?.port ?? 0;
  return withSession({ port, deadlineMs: POLL_LIMITS.deadlineMs }, work);
}

/** The first column of each row. */
async function ask(name: string, text: string): Promise<unknown[]> {
  const { rows } = await onMember(name, (client) => client.query<unknown[]>({ text, rowMode: "array" }));
  return rows.map(([first]) => first);
}

/** The exit status of a command, and what it prints, in one line. */
async function typed(command: string): Promise<{ status: number | null; screen: string }> {
  const { status, stdout, stderr } = await cluster.rex([command]);
  return { status, screen: (stdout + stderr).replaceAll(/\s+/g, " ") };
}

function untilStatus(awaited: string, isSo: (status: Status) => boolean): Promise<Status> {
  return until(awaited, POLL_LIMITS, async () => {
    const status = await cluster.status();
    return isSo(status) ? status : notYet(JSON.stringify([status.problems, status.datasources]));
  });
}

const hasProblem = ({ problems }: Status, wanted: string) => problems.some(({ code }) => code === wanted);
const untilProblem = (code: string) => untilStatus(code, (status) => hasProblem(status, code));
const memberIn = ({ datasources }: Status, name: string) => datasources.find(({ member }) => member === name);

/** Waits until the coordinator has heard that these members have the primary's log, and returns where that ends. */
async function untilHeardAtEnd(primary: Client, members: string[]): Promise<number> {
  const { rows } = await primary.query<{ lsn: string }>("select pg_current_wal_flush_lsn()::text as lsn");
  const end = parseLsn(rows[0]?.lsn ?? "");
  await untilStatus(`${members.join(", ")} at the end of the log`, (status) =>
    members.every((name) => parseLsn(memberIn(status, name)?.position?.lsn ?? "0/0") >= end),
  );
  return Number(end);
}

/** The primary's host goes down after a statement whose log no replica has received. Returns how long that log is. */
async function crashAfterUnsent(statement: string): Promise<number> {
  const host = cluster.host(FIRST_PRIMARY);
  const unsent = await onMember(FIRST_PRIMARY, async (client) => {
    await client.query("checkpoint");
    const sent = await untilHeardAtEnd(client, ["db2", "db3"]);
    // The postmaster would admit the replicas again, and the background writer would add a record of its own.
    const held = host.servers.filter((pid) =>
      /postgres -D | walsender .* streaming|background writer/.test(readProcessTitle(pid)),
    );
    for (const pid of held) signal(pid, "SIGSTOP");
    await client.query(statement);
    return (await untilHeardAtEnd(client, [FIRST_PRIMARY])) - sent;
  });
  await host.crash();
  return unsent;
}

test("`validate` finds nothing in a healthy dataservice", async () => {
  // On a busy machine a late poll is a finding for a moment.
  const ready = await until("no finding", POLL_LIMITS, async () => {
    const { status, screen } = await typed("validate");
    return status === 0 ? screen : notYet(screen);
  });
  expect(ready).toContain("alpha is ready for a failover.");
});

// Spec: READ-1
test("a paused replica's lag grows even without writes, and `validate` names the remedy", async () => {
  await ask("db3", "select pg_wal_replay_pause()");
  await ask(FIRST_PRIMARY, "insert into kept values (0)");
  const ageOf = (status: Status, name: string) => memberIn(status, name)?.latencyMs ?? Number.NaN;
  const first = await untilStatus("an age", (status) => ageOf(status, "db3") > 0);
  await untilProblem("replay-paused");
  const { status: exitStatus, screen } = await typed("validate");
  expect(exitStatus).toBe(1);
  const [, statement = ""] = /Run `(.+?)` on db3\./.exec(screen) ?? [];
  await untilStatus(
    "older data on db3 alone",
    (status) => ageOf(status, "db3") > ageOf(first, "db3") + 2 * pollMs && ageOf(status, "db2") === 0,
  );
  await ask("db3", statement);
  await untilStatus("fresh data", (status) => ageOf(status, "db3") === 0 && !hasProblem(status, "replay-paused"));
});

// Spec: STATE-6
test("when a raised max_connections waits for the primary's restart, `ls` and `validate` say to raise it on the replicas first", async () => {
  await ask(FIRST_PRIMARY, "alter system set max_connections = 321");
  await ask(FIRST_PRIMARY, "select pg_reload_conf()");
  await untilProblem("restart-pending");
  const screens = await Promise.all([typed("ls"), typed("validate")]);
  await ask(FIRST_PRIMARY, "alter system reset max_connections");
  await ask(FIRST_PRIMARY, "select pg_reload_conf()");
  for (const { screen } of screens)
    expect(screen).toContain("If you raise max_connections, do so on every replica first");
  await untilStatus("nothing waits", (status) => !hasProblem(status, "restart-pending"));
});

// Spec: FENCE-2
test("a primary that refuses its agent's login stays the primary, and `ls` and `events` name role, file and remedy", async () => {
  const { epoch } = await cluster.untilOnline();
  const file = String((await ask(FIRST_PRIMARY, "show hba_file"))[0]);
  const rules = readFileSync(file, "utf8");
  writeFileSync(file, `local all all reject\nlocal replication all reject\n${rules}`);
  await ask(FIRST_PRIMARY, "select pg_reload_conf()");
  const ended = "select pg_terminate_backend(pid) from pg_stat_activity where application_name ~ '^interrex'";
  await ask(FIRST_PRIMARY, ended);
  await untilProblem("login-refused");
  // For longer than a lease lasts, and than a server may be silent.
  const [{ screen }] = await Promise.all([typed("ls"), pause(Math.max(stallMs, ttlMs) + pollMs)]);
  expect(screen).toMatch(/The server of db1 refuses its agent's login: .*role postgres.* Add a line that admits/);
  expect(screen.replaceAll(" ", "")).toContain(file);
  expect((await typed("events")).screen).toMatch(/login-refused .*pg_hba\.conf.*Add a line that admits/);
  await withSession({ port: cluster.connectorPort, deadlineMs: POLL_LIMITS.deadlineMs }, (client) =>
    client.query("insert into kept values (0)"),
  );
  writeFileSync(file, rules);
  await ask(FIRST_PRIMARY, "select pg_reload_conf()");
  await untilStatus("a login", (status) => !hasProblem(status, "login-refused"));
  expect(await cluster.untilOnline()).toMatchObject({ primary: FIRST_PRIMARY, epoch });
});

// Spec: STATE-5
test("no replica is promoted if that would lose more than the loss limit, and the returning primary resumes with every row", async () => {
  const { epoch } = await cluster.untilOnline();
  expect(await crashAfterUnsent("insert into kept select generate_series(1, 40000)")).toBeGreaterThan(maxLossBytes);
  expect(await untilProblem("loss-exceeds-limit")).toMatchObject({ primary: null, epoch });
  expect((await typed("ls")).screen).toContain("To lose nothing, bring db1 back");
  await cluster.host(FIRST_PRIMARY).startAgent();
  expect(await cluster.untilPrimary({ afterEpoch: epoch })).toMatchObject({ primary: FIRST_PRIMARY });
  await cluster.untilOnline();
  expect(await ask(FIRST_PRIMARY, "select count(*)::int from kept where n > 0")).toEqual([40_000]);
});

// Spec: CHOOSE-6
test("WAL padding from `pg_switch_wal` does not count towards the loss limit, so a replica that lacks it takes over", async () => {
  const { epoch } = await cluster.untilOnline();
  const { last } = await cluster.client.events(DATASERVICE, 0);
  const switched = "select pg_switch_wal(); insert into kept values (0);";
  expect(await crashAfterUnsent(switched.repeat(3))).toBeGreaterThan(maxLossBytes);
  const { primary } = await cluster.untilPrimary({ afterEpoch: epoch });
  expect(["db2", "db3"]).toContain(primary);
  const { events } = await cluster.client.events(DATASERVICE, last);
  expect(events.filter(({ data }) => data["code"] === "loss-exceeds-limit")).toEqual([]);
});

// Spec: LOSS-1, LOSS-2
test("after `recover`, `ls` names the commits lost in a failover and their table, until the operator runs `acknowledge`", async () => {
  expect((await typed("ls")).screen).toContain("db1 had writes that the primary lacks");
  await cluster.host(FIRST_PRIMARY).startAgent();
  await untilStatus("its agent", (status) => memberIn(status, FIRST_PRIMARY)?.manager.state === "online");
  expect(await cluster.rex(["datasource", FIRST_PRIMARY, "recover"])).toMatchObject({ status: 0 });
  await cluster.untilOnline();
  expect((await typed("ls")).screen).toMatch(/1 commit at .* UTC, with changes to postgres\.public\.kept\) is kept in/);
  const { remedy = "" } = (await cluster.status()).problems?.find(({ code }) => code === "writes-lost") ?? {};
  const [, command = "false"] = /To read them, run `([^`]+)`/.exec(remedy) ?? [];
  expect(execSync(command, { encoding: "utf8", maxBuffer: 2 ** 28 })).toMatch(/pg_waldump --path[^]*COMMIT/);
  expect(await cluster.rex(["datasource", FIRST_PRIMARY, "acknowledge"])).toMatchObject({ status: 0 });
  expect(hasProblem(await cluster.status(), "writes-lost")).toBe(false);
});
