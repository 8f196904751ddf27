/** `keep_sessions` on real dataservices, with node-postgres and pgbench as they are. */
import { execFile } from "node:child_process";
import { once } from "node:events";
import { chmodSync, readFileSync, writeFileSync } from "node:fs";
import { connect as connectTo } from "node:net";
import { join } from "node:path";
import { promisify } from "node:util";
import type { Client } from "pg";
import { expect } from "vitest";
import { DATASERVICE, ROUTER } from "../../support/harness/cluster.ts";
import { notYet, until } from "../../support/harness/until.ts";
import { test } from "../../support/servers/fixtures.ts";
import { server } from "../../support/servers/servers.ts";
import { untilForecast } from "./forecast.ts";
import { DEADLINE_MS, PASSWORD, startKeeping } from "./keeping.ts";

const SWITCHES = Number(process.env["INTERREX_SWITCHES"] ?? 3);
const WAIT = { deadlineMs: DEADLINE_MS, everyMs: 20 };

async function one(client: Client, sql: string): Promise<unknown> {
  const { rows } = await client.query<unknown[]>({ text: sql, rowMode: "array" });
  return rows[0]?.[0];
}

const portOf = (client: Client) => one(client, "select inet_server_port()");

function untilRunning(observer: Client, sql: string) {
  const seen = `select count(*)::int from pg_stat_activity where state = 'active' and query = '${sql}'`;
  return until(sql, WAIT, async () => Boolean(await one(observer, seen)));
}

// Spec: KEEP-1, KEEP-2
test("a session moves with its settings, role and prepared statements, on both ports", async ({ ownStage }) => {
  const { cluster, connect, switchOver, portOfPrimary } = await startKeeping(ownStage);
  const [writer, legacy, late] = [await connect(), await connect({ login: { user: "legacy" } }), await connect()];
  await writer.query("create table orders (n int); grant all on orders to clerk");
  await writer.query(
    "create function remember() returns void language plpgsql as $$ begin perform set_config('app.inner', 'i', false); end $$",
  );
  await writer.query("set timezone = 'Asia/Tokyo'; set app.tenant = 'Müller''s'; set role clerk; select remember()");
  await writer.query("select set_config($1, $2, false)", ["app.bound", "b"]);
  await writer.query("select set_config('app' || '.computed', 'c', false)");
  await writer.query("prepare add(int) as insert into orders values ($1)");
  await writer.query("execute add(1)");
  const named = { name: "named", text: "insert into orders values ($1)" };
  await writer.query({ ...named, values: [2] });
  const reader = await connect({ port: cluster.readOnlyPort });
  await reader.query("set app.tenant = 'reader'");
  const promoted = await portOf(reader);
  const target = cluster.servers.find(({ port }) => port === promoted)?.member ?? "";

  // A transaction that is open when the switch begins ends on the old primary.
  await late.query("begin; insert into orders values (3)");
  const switching = switchOver("to", target);
  await until("the hold", WAIT, async () => {
    const left = await one(late, "select pg_stat_clear_snapshot()").then(() =>
      one(late, "select count(*)::int from pg_stat_activity where usename in ('app', 'legacy')"),
    );
    return left === 1 || notYet(`${String(left)} sessions`);
  });
  await late.query("commit");
  expect(await switching).toContain("CONNECTORS MOVED 4 SESSIONS\n");
  expect(await portOf(reader)).not.toBe(promoted);
  expect(await one(reader, "show app.tenant")).toBe("reader");
  await reader.end();

  expect(await switchOver()).toContain("CONNECTORS MOVED 3 SESSIONS\n");
  for (const client of [writer, legacy, late]) expect(await portOf(client)).toBe(await portOfPrimary());
  const names = ["TimeZone", "app.tenant", "app.bound", "app.inner", "app.computed", "role"];
  const values = `select array[${names.map((name) => `current_setting('${name}')`).join()}]`;
  expect(await one(writer, values)).toEqual(["Asia/Tokyo", "Müller's", "b", "i", "c", "clerk"]);
  await writer.query("execute add(4)");
  await writer.query({ ...named, values: [5] });
  expect(await one(writer, "select array_agg(n order by n) from orders")).toEqual([1, 2, 3, 4, 5]);

  // The client still has the key of its first server.
  const sleeping = writer.query("select pg_sleep(600)").catch((error: unknown) => error);
  await untilRunning(late, "select pg_sleep(600)");
  const { processID, secretKey } = writer as unknown as { processID: number; secretKey: number };
  const request = Buffer.from(new Int32Array([16, 80_877_102, processID, secretKey]).buffer).swap32();
  await once(connectTo(cluster.connectorPort, "127.0.0.1").resume().end(request), "close");
  expect(await sleeping).toMatchObject({ code: "57014" });
});

test("sessions return to a primary whose switch is cancelled", async ({ ownStage }) => {
  const { cluster, connect, portOfPrimary } = await startKeeping(ownStage);
  const [idle, busy] = [await connect(), await connect()];
  await idle.query("set app.tenant = 'kept'");
  await busy.query("begin; create table orders (n int)");
  const [before, pid] = [await portOfPrimary(), await one(idle, "select pg_backend_pid()")];
  await cluster.client.command(DATASERVICE, { command: "switch" });
  await until("the idle session has left", WAIT, async () => {
    await busy.query("select pg_stat_clear_snapshot()");
    const isThere = await one(busy, `select exists (select from pg_stat_activity where pid = ${Number(pid)})`);
    return !isThere;
  });
  const waiting = one(idle, "show app.tenant");
  await cluster.client.command(DATASERVICE, { command: "cancel" });
  expect(await waiting).toBe("kept");
  await busy.query("commit");
  expect([await portOf(idle), await one(idle, "select count(*)::int from orders")]).toEqual([before, 0]);
});

// Spec: KEEP-3, KEEP-4
test("in a switch, sessions that cannot move are cut and reported, and a failover moves none", async ({ ownStage }) => {
  const { cluster, connect, switchOver, passwordFile } = await startKeeping(ownStage, 5_000);
  await expect(connect({ login: { password: "wrong" } })).rejects.toMatchObject({ code: "28P01" });
  const plain = await connect();
  await plain.query("create table orders (n int)");
  const [stranger, encrypted] = [{ login: { user: "stranger" } }, { login: { ssl: { rejectUnauthorized: false } } }];
  const cut: Client[] = [
    await connect(stranger),
    await connect(encrypted),
    await connect({ login: { user: "legacy" } }),
  ];
  for (const sql of [
    "create temp table mine ()",
    "select pg_advisory_lock(1)",
    "declare held cursor with hold for select 1",
    "listen news",
    "begin; insert into orders values (1)",
    // The server keeps this whole text, which must not run again.
    "prepare once as select 1; insert into orders values (2)",
  ]) {
    cut.push(await connect());
    await cut.at(-1)?.query(sql);
  }
  const tenant = await connect();
  await tenant.query({ name: "hidden", text: "select n from orders" });
  await tenant.query("set search_path = pg_catalog");
  cut.push(tenant);
  writeFileSync(passwordFile, readFileSync(passwordFile, "utf8").replace(":legacy:", ":legacy:outdated"));

  // As a pool does, these close at the server's first word, before its process has ended.
  for (const client of [await connect(encrypted), await connect(encrypted), await connect(stranger)]) {
    client.once("error", () => void client.end());
    cut.push(client);
  }

  // A file that has become unusable shows before any session needs it.
  chmodSync(passwordFile, 0o640);
  await untilForecast(cluster, (told) => (told["no-password"] ?? 0) > 2);
  chmodSync(passwordFile, 0o600);
  const known = { "client-tls": 3, "no-password": 2 };
  const forecast = await untilForecast(cluster, (told) => told["no-password"] === 2 && told["client-tls"] === 3);
  const { stderr } = await cluster.rex(["ls"]);
  expect(stderr).toContain(`* A switch would cut 3 sessions through ${ROUTER}: their clients use TLS`);
  const router = cluster.host(ROUTER);
  const readMetrics = async () => (await fetch(`http://127.0.0.1:${router.plan.monitoringPort}/metrics`)).text();
  expect(await readMetrics()).toMatch(/^interrex_agent_connector_sessions_would_cut\{.*reason="client-tls"\} 3$/m);

  const transcript = await switchOver();
  expect(transcript).toContain('client_tls = "terminate"');
  const counts = Object.fromEntries(
    [...transcript.matchAll(/CUT: (\d+) \(([a-z-]+)/g)].map(([, n, why]) => [why, Number(n)]),
  );
  expect(counts).toEqual({
    ...known,
    "temporary-objects": 1,
    locks: 1,
    cursors: 1,
    listen: 1,
    busy: 1,
    failed: 1,
    "stale-statements": 1,
    "not-supported": 1,
  });
  for (const [reason, count] of Object.entries(forecast)) expect(counts[reason]).toBeGreaterThanOrEqual(count);
  for (const client of cut)
    await expect(client.query("select 1")).rejects.toThrow(/not queryable|terminat|ECONNRESET|EPIPE/i);
  expect(await one(plain, "select array_agg(n) from orders")).toEqual([2]);
  await untilForecast(cluster, (told) => Object.keys(told).length === 0);
  const metrics = await readMetrics();
  expect(metrics).toMatch(/^interrex_agent_connector_sessions_moved_total\{.*\} 1$/m);
  expect(metrics).toMatch(/^interrex_agent_connector_sessions_cut_total\{.*reason="listen"\} 1$/m);
  const log = readFileSync(join(router.plan.directory, "agent.log"), "utf8");
  expect(log).toContain("a session was not kept");
  expect(log).not.toContain("Wasser");

  const { primary, epoch } = await cluster.status();
  expect(await cluster.rex(["datasource", primary ?? "", "fail", "--yes"])).toMatchObject({ status: 0 });
  await cluster.untilPrimary({ afterEpoch: epoch });
  await expect(plain.query("select 1")).rejects.toThrow(/not queryable|terminat|ECONNRESET/i);
});

test(
  "pgbench and node-postgres see no error in switches, and no row is lost or doubled",
  { timeout: 120_000 + SWITCHES * 30_000 },
  async ({ ownStage }) => {
    const { cluster, connect, switchOver } = await startKeeping(ownStage);
    const observer = await connect();
    await observer.query("create table orders (client int, n int); create table go_on as select true as yes");
    const script = join(ownStage.tempdir, "orders.sql");
    // Each client counts its transactions, and ends when it is told to by a query without a row.
    const lines = [String.raw`\set n :n + 1`, "begin;", "insert into orders values (:client_id, :n);", "commit;"];
    writeFileSync(script, [...lines, String.raw`select yes from go_on \gset`, ""].join("\n"));
    const pgbench = promisify(execFile)(
      join(server.binDirectory, "pgbench"),
      ["-n", "-M", "prepared", "-c", "4", "-R", "200", "-T", "3600", "-D", "n=0", "-f", script, "postgres"],
      {
        env: {
          PGHOST: "127.0.0.1",
          PGPORT: `${cluster.connectorPort}`,
          PGUSER: "app",
          PGPASSWORD: PASSWORD,
          PGSSLMODE: "disable",
        },
      },
    ).catch((error: { stderr: string }) => error);
    const state = { isOver: false };
    const writing = [10, 11, 12, 13].map(async (id) => {
      const client = await connect();
      let n = 0;
      while (!state.isOver) await client.query("insert into orders values ($1, $2)", [id, ++n]);
      return n;
    });
    const written = Promise.all(writing).catch((error: unknown) => error);
    await until(
      "all write",
      WAIT,
      async () => (await one(observer, "select count(distinct client)::int from orders")) === 8,
    );
    try {
      for (let round = 0; round < SWITCHES; round += 1)
        expect(await switchOver()).toContain("CONNECTORS MOVED 9 SESSIONS\n");
    } finally {
      state.isOver = true;
    }
    const counts = await written;
    await observer.query("delete from go_on");
    const errors = (await pgbench).stderr.split("\n").filter((line) => line.includes("client"));
    expect(errors).toEqual(Array.from({ length: 4 }, () => expect.stringContaining("expected one row, got 0")));
    const { rows } = await observer.query<{ rows: number; kinds: number; last: number }>(
      "select count(*)::int as rows, count(distinct n)::int as kinds, max(n) as last from orders group by client order by client",
    );
    expect(rows).toEqual(rows.map(({ last }) => ({ rows: last, kinds: last, last })));
    expect(rows.slice(4).map(({ last }) => last)).toEqual(counts);
  },
);
