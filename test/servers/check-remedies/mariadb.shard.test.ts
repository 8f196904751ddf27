/**
 * The remedies of `rex agent --check` for MariaDB: a finding is provoked on a real server, its remedy is typed as it is printed, and
 * the finding ends. The server is started by hand, so that its option file alone decides.
 * Spec: FOUND-5
 */
import { appendFileSync, mkdirSync, readdirSync, readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { createConnection } from "mysql2/promise";
import { afterAll, beforeAll, expect, onTestFinished, test } from "vitest";
import type { Engine } from "../../../agent/engine/engine.ts";
import { limitChecks } from "../../../agent/engine/binlog/limits.ts";
import { getSocketPath } from "../../../agent/engine/binlog/options.ts";
import {
  AGENT,
  CLIENT,
  buildEngineOptions,
  launchMariadb,
  optionFilePath,
  REPLICATOR,
  stopMariadb,
  MARIADB,
} from "../../support/harness/mariadb.ts";
import { removeDirectory, type RealMember } from "../../support/harness/postgres.ts";
import type { ServerSoftware } from "../../support/harness/server.ts";
import { notYet, until } from "../../support/harness/until.ts";
import { createServers } from "../../support/harness/test-servers.ts";
import { printedRemedy } from "./printed.ts";
import { type, type Phrase } from "./typist.ts";
import { mariadbEngine } from "../../../agent/engine/mariadb/engine.ts";
import type { EngineCheck } from "../../../agent/engine/requirements.ts";

const POLL_LIMITS = { deadlineMs: 60_000, everyMs: 100 };

let directory: string;
let member: RealMember;
let software: ServerSoftware;
let engine: Engine;

beforeAll(async () => {
  const servers = await createServers(MARIADB);
  [software, directory, [member]] = [servers, servers.directory, servers.members];
  engine = mariadbEngine(buildEngineOptions(member, software, ""));
  await launchMariadb(member, software);
});

afterAll(async () => {
  await engine.close();
  await stopMariadb(member, "immediate");
  await removeDirectory(directory);
});

async function sql(text: string): Promise<void> {
  const connection = await createConnection({
    socketPath: getSocketPath(member),
    user: "root",
    multipleStatements: true,
  });
  try {
    await connection.query(text);
  } finally {
    await connection.end();
  }
}

async function restart(): Promise<void> {
  await stopMariadb(member, "fast");
  await launchMariadb(member, software);
}

/** The server keeps a file until it has written a checkpoint to the next. */
async function purge(): Promise<void> {
  await sql("FLUSH BINARY LOGS");
  await until("one binary log", POLL_LIMITS, async () => {
    const files = readdirSync(member.dataDirectory).filter((name) => /^binlog\.\d+$/.test(name));
    if (files.length === 1) return true;
    await sql(`PURGE BINARY LOGS TO '${files.toSorted().at(-1)}'`);
    return notYet(files.join());
  });
}

const write = (...lines: string[]) => appendFileSync(optionFilePath(member), `${lines.join("\n")}\n`);
const remove = (line: RegExp) =>
  writeFileSync(optionFilePath(member), readFileSync(optionFilePath(member), "utf8").replace(line, ""));

const PHRASES: Phrase[] = [
  [/write (\w+ = \S+)(?: and (\w+ = \S+))? to (?:the server's|an) option file/, (one, other = "") => write(one, other)],
  [/Write `(.+?)` and `(.+?)` to the option file of db1/, write],
  [/restart its? ?(?:server)?/, restart],
  [/(SET GLOBAL [^;]+)/, sql],
  [/(?:run this )?on the primary: (.*)/, sql],
  [/let all sessions write under one gtid_domain_id/, () => {}],
  [/purge the binary logs with the others/, purge],
  [/run (FLUSH .*)\(N\) on every member/, (statement) => sql(`${statement}(7)`)],
  [/(ALTER TABLE) \.\.\. (.*)/, (verb, rest) => sql(`${verb} ${CLIENT}.old ${rest}`)],
];

async function lineOf(name: string): Promise<EngineCheck | undefined> {
  const all = await engine.check();
  return all.find((each) => each.name === name) ?? all[0];
}

/** The line of the check, and what provokes it. */
const CASES: [string, () => unknown][] = [
  ["start by hand", () => write("read-only = 0", "skip-slave-start = 0")],
  ["relay_log", () => write("relay-log-index = relay.index")],
  ["interrex.service", () => sql("DELETE FROM interrex.service")],
  ["interrex.service", () => sql("DROP DATABASE interrex")],
  ["rights of the agent", () => sql(`REVOKE PROCESS, BINLOG REPLAY ON *.* FROM ${AGENT}@localhost`)],
  ["replication account", () => sql(`DROP USER ${REPLICATOR}; CREATE USER ${REPLICATOR}@'127.0.0.%'`)],
  ["tables without transactions", () => sql(`CREATE TABLE ${CLIENT}.old (id INT) ENGINE=MyISAM`)],
  [
    "accounts that write on replicas",
    () => sql(`REVOKE SELECT ON *.* FROM ${AGENT}@localhost; GRANT SELECT ON interrex.* TO ${AGENT}@localhost`),
  ],
  ["GTID domains", () => sql(`SET gtid_domain_id = 7; CREATE TABLE ${CLIENT}.apart (id INT)`)],
  [
    "log_bin",
    // The next cases find theirs from the same start.
    () => {
      remove(/^log-bin = .*$/m);
      write("log-slave-updates = 0", "relay-log-recovery = 1");
      return restart();
    },
  ],
  ["log_slave_updates", () => {}],
  ["relay_log_recovery", () => {}],
];

test.each(CASES)("the printed remedy fixes the finding '%s'", async (name, provoke) => {
  await provoke();
  const line = await lineOf(name);
  expect(line).toMatchObject({ name, remedy: expect.any(String) });
  await type(line?.remedy ?? "", PHRASES);
  expect(await lineOf(name)).toMatchObject({ name, level: "ok" });
});

test("the remedies for disabled binary logging work: the one in `ls`, and the one that --check prints on a host without data", async () => {
  const untilSeen = (isLogging: boolean) =>
    until("the agent's report", POLL_LIMITS, async () => {
      const seen = await engine.observe();
      const codes = seen.health.troubles.map(({ code }) => code);
      const isSo = seen.report.state === "running" && codes.includes("log-incomplete") !== isLogging;
      return isSo ? seen : notYet(JSON.stringify(seen));
    });
  const logNothing = () => remove(/^log[-_](?:bin|slave[-_]updates) = .*$/gm);
  logNothing();
  await restart();
  await type(printedRemedy(await untilSeen(false), "log-incomplete"), PHRASES);
  await untilSeen(true);

  logNothing();
  const dataDirectory = join(directory, "empty");
  mkdirSync(dataDirectory);
  const empty = mariadbEngine({ ...buildEngineOptions(member, software, ""), dataDirectory });
  onTestFinished(() => empty.close());
  const line = async () => (await empty.check()).find(({ name }) => name === "log_bin");
  await type((await line())?.remedy ?? "", PHRASES);
  expect(await line()).toMatchObject({ level: "ok" });
});

test("the remedy in `ls` fixes a primary that refuses writes although read_only is off", async () => {
  const untilTrouble = (code: string, isWanted: boolean) =>
    until(code, POLL_LIMITS, async () => {
      const seen = await engine.observe();
      const isSo = seen.report.state === "running" && seen.health.troubles.some((each) => each.code === code);
      return isSo === isWanted && seen.report.state === "running" ? seen : notYet(JSON.stringify(seen));
    });
  await sql("SET GLOBAL read_only = OFF, GLOBAL tx_read_only = ON");
  await expect(sql("CREATE DATABASE refused")).rejects.toThrow("READ ONLY");
  await type(printedRemedy(await untilTrouble("read-only-default", true), "read-only-default"), [[/Run `(.+?)`/, sql]]);
  await untilTrouble("read-only-default", false);
  write("innodb_read_only = ON");
  await restart();
  await sql("SET GLOBAL read_only = OFF");
  await type(printedRemedy(await untilTrouble("storage-read-only", true), "storage-read-only"), [
    [/Remove innodb_read_only from the option files of db1/, () => remove(/innodb_read_only = ON\n/)],
    ...PHRASES,
  ]);
  await sql("SET GLOBAL read_only = OFF; CREATE DATABASE accepted; DROP DATABASE accepted");
  await untilTrouble("storage-read-only", false);
});

test("--check reports each setting that restricts the agent's sessions, and the remedies fix them all with one restart", async () => {
  const broken = {
    skip_networking: "ON",
    innodb_read_only: "ON",
    thread_handling: "no-threads",
    max_user_connections: "2",
    slave_max_allowed_packet: "1024",
    require_secure_transport: "ON",
    max_join_size: "1",
    max_statement_time: "0.9",
    init_connect: '"SET character_set_results = utf16"',
    tmp_disk_table_size: "1024",
    max_session_mem_used: "4M",
  };
  // Such a server serves one session at a time, so no engine may hold one.
  await engine.close();
  const own = { at: { socketPath: getSocketPath(member) }, user: AGENT, password: () => "" };
  const check = async () => (await limitChecks({ own, replicator: own })).filter(({ ok }) => !ok);
  write(...Object.entries(broken).map((pair) => pair.join(" = ")));
  await restart();
  await sql("SET GLOBAL sql_select_limit = 0, GLOBAL tx_read_only = ON");
  const untilLines = (...names: string[]) =>
    until("the lines of the check", POLL_LIMITS, async () => {
      const lines = await check();
      const found = lines.map(({ name }) => name).toSorted();
      return found.join() === names.toSorted().join() ? lines : notYet(found.join());
    });
  const lines = await untilLines(...Object.keys(broken), "sql_select_limit", "tx_read_only");
  for (const { remedy = "" } of lines) await type(remedy, [[/restart it/, () => {}], ...PHRASES]);
  await untilLines(...Object.keys(broken));
  await restart();
  expect(await check()).toEqual([]);
  const client = await createConnection({ host: member.host, port: member.port, user: CLIENT });
  await client.end();
});
