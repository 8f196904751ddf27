/** Drivers' own cancels, and cancels while connectors or agents change. Spec: COMMIT-2 */
import { readFileSync, writeFileSync } from "node:fs";
import { spawn } from "node:child_process";
import { once } from "node:events";
import { join } from "node:path";
import { setTimeout as pause } from "node:timers/promises";
import { afterAll, beforeAll, beforeEach, describe, expect, onTestFinished, test } from "vitest";
import { Stage } from "../../support/harness/stage.ts";
import { until } from "../../support/harness/until.ts";
import { CancellingPair, PATIENCE, Request, SUCCESS_MS } from "./cancelling.ts";

const PROGRAMS = join(import.meta.dirname, "programs");
const NEWEST = "/opt/interrex-postgresql-18";
const INSERT = "insert into t values (1)";
let stage: Stage;
let pair: CancellingPair;

beforeAll(async () => {
  stage = await Stage.open(() => {});
  pair = await CancellingPair.start(stage);
}, 180_000);
afterAll(() => stage.end());
beforeEach(async () => void (await pair.query("truncate t")));

const python = (driver: string) => (port: number, mode: string, sql: string) => [
  "/opt/interrex-python/bin/python",
  join(PROGRAMS, "cancel.py"),
  driver,
  String(port),
  mode,
  sql,
];
const psql = (port: number, mode: string, sql: string) => [
  `${NEWEST}/bin/psql`,
  "-XAt",
  `host=127.0.0.1 port=${port} user=postgres sslmode=${mode} max_protocol_version=latest`,
  "-c",
  sql,
];
const jdbc = (port: number, mode: string, sql: string) => [
  "/usr/lib/jvm/default-java/bin/java",
  "-XX:TieredStopAtLevel=1",
  "-XX:-UsePerfData",
  "-cp",
  "/usr/share/java/postgresql.jar",
  join(PROGRAMS, "Cancel.java"),
  `jdbc:postgresql://127.0.0.1:${port}/postgres?user=postgres&sslmode=${mode}`,
  sql,
];

describe.each([
  { title: "psql", command: psql, mode: "require" },
  { title: "JDBC", command: jdbc, mode: "require" },
  { title: "psycopg with libpq 16", command: python("psycopg"), mode: "require" },
  {
    title: "psycopg with libpq 18",
    command: python("psycopg"),
    mode: "disable",
    env: { PSYCOPG_IMPL: "python", LD_LIBRARY_PATH: `${NEWEST}/lib` },
  },
  { title: "asyncpg", command: python("asyncpg"), mode: "disable" },
])("$title, sslmode $mode", ({ command, mode, env }) => {
  /** Runs the driver's program until it has cancelled its statement, which waits for `event`. */
  async function cancelIn(event: string, sql: string) {
    const [program = "", ...args] = command(pair.portOf("db2"), mode, sql);
    const child = spawn(program, args, { env: { ...process.env, ...env } });
    onTestFinished(() => void child.kill("SIGKILL"));
    const run = { output: "", ended: once(child, "close") };
    for (const stream of [child.stdout, child.stderr])
      stream.on("data", (text: Buffer) => (run.output += text.toString()));
    await pair.untilSessions(event);
    if (command === psql) child.kill("SIGINT");
    await pause(1_000 + SUCCESS_MS);
    return run;
  }

  test("a cancelled commit keeps waiting, and a long statement is cancelled meanwhile", async () => {
    // A receiver that runs would give up on a stalled sender within seconds, connect again, and acknowledge.
    const [receiver] = await pair.query("select pid from pg_stat_wal_receiver", "db2");
    const resume = (): void => void process.kill(Number(receiver?.["pid"]), "SIGCONT");
    process.kill(Number(receiver?.["pid"]), "SIGSTOP");
    onTestFinished(() => (pair.cluster.host("db2").servers.includes(Number(receiver?.["pid"])) ? resume() : undefined));
    const commit = await cancelIn("SyncRep", INSERT);
    const sleep = await cancelIn("PgSleep", "select pg_sleep(600)");
    await sleep.ended;
    expect(sleep.output).toMatch(command === psql ? /canceling statement/ : /^cancelled\nusable 1\n$/);
    expect(commit.output).not.toMatch(/success|INSERT/);
    await pair.untilSessions("SyncRep");
    resume();
    await commit.ended;
    expect(await pair.query("select n from t")).toEqual([{ n: 1 }]);
    expect(commit.output).toMatch(/usable 1|INSERT 0 1/);
  });
});

test("the server's timeouts do not end the wait of a statement's own commit", async () => {
  const client = await pair.connect("db2");
  await client.query(
    "select set_config(name, '500', false) from pg_settings where name ~ '^(statement|lock|transaction)_timeout'",
  );
  const resume = await pair.stallReplica();
  const commit = new Request(client.query(INSERT));
  await pause(500 + SUCCESS_MS);
  expect(commit.outcome).toBe("open");
  resume();
  expect(await commit.ended).toBe("success");
});

test("a cancel outlasts a restart of the primary's agent", async () => {
  const client = await pair.connect("db2");
  const sleeping = new Request(client.query("select pg_sleep(600)"));
  await pair.untilSessions("PgSleep");
  pair.cluster.host("db1").killAgent();
  await Promise.all([pair.cancel(client, "db2"), pair.cluster.host("db1").upgradeAgent()]);
  expect(await sleeping.ended).toBe("57014");
  await pair.cluster.untilOnline();
});

async function reconfigureConnector(host: string, key: string): Promise<void> {
  const [agent, { routers }] = [pair.cluster.host(host), await pair.cluster.status()];
  writeFileSync(agent.configPath, readFileSync(agent.configPath, "utf8").replace("[connector]\n", `$&${key}\n`));
  await agent.upgradeAgent();
  await until("a new connector", PATIENCE, async () =>
    (await pair.cluster.status()).routers.some(
      ({ pid, state }) => state === "online" && routers.every((old) => old.pid !== pid),
    ),
  );
}

// Spec: PROC-4
test("an old connector process holds the response for a cancel that has come through the new one", async () => {
  const client = await pair.connect("db2");
  await reconfigureConnector("db2", 'keep_sessions = true\nclient_tls = "terminate"');
  expect(await pair.cancelInWindow(client, "db2")).toEqual(["open", "success"]);
});

test("the cancelled commit of a kept session keeps waiting too", async () => {
  const client = await pair.connect("db2", false);
  const resume = await pair.stallReplica();
  const commit = new Request(client.query(INSERT));
  await pair.untilSessions("SyncRep");
  await pair.cancel(client, "db2");
  await pause(SUCCESS_MS);
  expect(commit.outcome).toBe("open");
  resume();
  expect(await commit.ended).toBe("success");
});

test("with asynchronous durability a cancel needs no agent", async () => {
  await pair.cluster.end();
  pair = await CancellingPair.start(stage, { create: { durability: "async" } });
  const client = await pair.connect("db2");
  const sleeping = new Request(client.query("select pg_sleep(600)"));
  await pair.untilSessions("PgSleep");
  pair.cluster.host("db1").killAgent();
  await pair.cancel(client, "db2");
  expect(await sleeping.ended).toBe("57014");
});

test("no commit that is cancelled around its beginning is lost in a failover after a success", async () => {
  await pair.cluster.end();
  pair = await CancellingPair.start(stage);
  const clients = await Promise.all(Array.from({ length: 80 }, (_, n) => pair.connect(`db${1 + (n % 2)}`)));
  await pair.stallReplica();
  const commits: Request[] = [];
  const cancels: Promise<void>[] = [];
  for (const [n, client] of clients.entries()) {
    commits.push(new Request(client.query(`insert into t select ${n} from pg_sleep(${0.02 + (n >> 2) * 0.002})`)));
    cancels.push(pair.cancel(client, n % 4 < 2 ? "db1" : "db2"));
    await Promise.race([cancels.at(-1), pause(100)]);
  }
  await Promise.all(cancels);
  await pair.cluster.host("db1").crash();
  const outcomes = await Promise.all(commits.map(({ ended }) => ended));
  await pair.cluster.untilPrimary({ afterEpoch: 1 });
  expect(await pair.query("select from t", "db2")).toEqual([]);
  expect(outcomes).not.toContain("success");
});
