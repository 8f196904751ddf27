/**
 * The remedies of `rex agent --check` for MySQL: a finding is provoked on a real server, its remedy is typed as it is printed, and
 * the finding ends. The servers are started by hand, so that their option files alone decide.
 * Spec: FOUND-5
 */
import { appendFileSync, mkdirSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { createConnection } from "mysql2/promise";
import { afterAll, beforeAll, expect, onTestFinished, test } from "vitest";
import type { Engine, ClusterContext } from "../../../agent/engine/engine.ts";
import { getSocketPath } from "../../../agent/engine/binlog/options.ts";
import { AGENT, CLIENT, optionFilePath, REPLICATOR } from "../../support/harness/mariadb.ts";
import { MYSQL } from "../../support/harness/mysql.ts";
import { removeDirectory, type RealMember } from "../../support/harness/postgres.ts";
import type { ServerSoftware } from "../../support/harness/server.ts";
import { createServers } from "../../support/harness/test-servers.ts";
import { type, type Phrase } from "./typist.ts";
import { type CheckJson, checkToJson, type EngineCheck } from "../../../agent/engine/requirements.ts";

let directory: string;
let member: RealMember;
/** Has the same ids. */
let twin: RealMember;
let software: ServerSoftware;
let engine: Engine;

beforeAll(async () => {
  const servers = await createServers(MYSQL, { count: 2 });
  [software, directory] = [servers, servers.directory];
  [member, twin] = servers.members as [RealMember, RealMember];
  engine = MYSQL.engineOf(member, software);
  for (const each of [member, twin]) {
    const uuid = "[auto]\nserver-uuid=11111111-1111-1111-1111-111111111111\n";
    writeFileSync(join(each.dataDirectory, "auto.cnf"), uuid, { mode: 0o644 });
    appendFileSync(optionFilePath(each), "server-id = 1\n");
  }
  write("log-replica-updates = 0");
  await Promise.all([member, twin].map((each) => MYSQL.launch(each, software)));
});

afterAll(async () => {
  await engine.close();
  for (const each of [member, twin]) await MYSQL.stop(each, "immediate");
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
  await MYSQL.stop(member, "immediate");
  await MYSQL.launch(member, software);
}

function write(line: string): void {
  appendFileSync(optionFilePath(member), `${line}\n`);
}

function remove(names: string): void {
  const isNamed = (line: string) => names.split(", ").some((name) => line.startsWith(name));
  const lines = readFileSync(optionFilePath(member), "utf8").split("\n");
  writeFileSync(optionFilePath(member), lines.filter((line) => !isNamed(line)).join("\n"));
}

const PHRASES: Phrase[] = [
  [/write (\w+ = \S+) to (?:the server's|an) option file/, write],
  [/remove (.+) from the server's option file/, remove],
  [/restart it/, restart],
  [/run `(RESET PERSIST [\w ]+)`/, sql],
  [/(?:run this )?on the primary: (.*)/, sql],
  [/run `(SET PERSIST server_id = )N`/, (statement) => sql(`${statement}7`)],
  [
    /on the one that is a replica, delete (\S+) in the data directory/,
    (name) => rmSync(join(member.dataDirectory, name)),
  ],
  [/(ALTER TABLE) \.\.\. (.*)/, (verb, rest) => sql(`${verb} ${CLIENT}.old ${rest.replace("(...)", "(id)")}`)],
];

function check(): Promise<EngineCheck[]> {
  const others: ClusterContext["others"] = [
    { name: twin.name, role: "replica", server: { host: twin.host, port: twin.port } },
    { name: "unheard", role: "replica", server: null },
  ];
  return engine.check(Promise.resolve({ durability: "async", others }));
}

async function lineOf(name: string): Promise<CheckJson | undefined> {
  const all = (await check()).map(checkToJson);
  return all.find((each) => each.name === name) ?? all[0];
}

/** The line of the check, what it says, and what provokes it. */
const CASES: [string, string, () => unknown][] = [
  ["server_id", "db2 has 1 too", () => {}],
  ["server_id", "it is 0", () => sql("SET GLOBAL server_id = 0")],
  ["log_replica_updates", "it is OFF", () => {}],
  ["server_uuid", "db2 has 11111111-", () => {}],
  ["start by hand", "relay_log_recovery", () => write("relay-log-recovery = ON")],
  [
    "filters in the option files",
    "replicate_ignore_table = main:app.logs, replicate_wild_do_table = app.%",
    () => write("replicate_ignore_table = main:app.logs\nreplicate_wild_do_table = app.%"),
  ],
  ["interrex.service", "it has no row", () => sql("DELETE FROM interrex.service")],
  ["interrex.service", "the table is missing", () => sql("DROP DATABASE interrex")],
  [
    "rights of the agent",
    "it lacks REPLICATION CLIENT, CLONE_ADMIN",
    () => sql(`REVOKE REPLICATION CLIENT, CLONE_ADMIN ON *.* FROM ${AGENT}@localhost`),
  ],
  ["replication account", "may not copy", () => sql(`REVOKE BACKUP_ADMIN ON *.* FROM ${REPLICATOR}`)],
  [
    "replication account",
    "may not replicate",
    () => sql(`DROP USER ${REPLICATOR}; CREATE USER ${REPLICATOR}@'127.0.0.%'`),
  ],
  ["tables without transactions", "app.old", () => sql(`CREATE TABLE ${CLIENT}.old (id INT) ENGINE=MyISAM`)],
  ["tables without a key", "app.old", () => {}],
];

test.each(CASES)("the printed remedy fixes the finding '%s': %s", async (name, found, provoke) => {
  await provoke();
  const line = await lineOf(name);
  expect(line).toMatchObject({ name, detail: expect.stringContaining(found), remedy: expect.any(String) });
  await type(line?.remedy ?? "", PHRASES);
  expect(await lineOf(name)).toMatchObject({ name, level: "ok" });
});

test("privileges that the agent has through a role pass the check", async () => {
  await sql(
    `CREATE ROLE operators; GRANT PROCESS, CLONE_ADMIN ON *.* TO operators; GRANT operators TO ${AGENT}@localhost;
     SET DEFAULT ROLE operators TO ${AGENT}@localhost; REVOKE PROCESS, CLONE_ADMIN ON *.* FROM ${AGENT}@localhost`,
  );
  expect((await check()).filter(({ level }) => level !== "ok")).toEqual([]);
});

test("the replication filters of a named channel are reported", async () => {
  await sql(
    `CHANGE REPLICATION SOURCE TO SOURCE_HOST = '${twin.host}', SOURCE_PORT = ${twin.port} FOR CHANNEL 'main';
     CHANGE REPLICATION FILTER REPLICATE_IGNORE_TABLE = (app.logs), REPLICATE_REWRITE_DB = ((a, b)) FOR CHANNEL 'main'`,
  );
  expect(await lineOf("replication filters")).toMatchObject({
    level: "warning",
    detail: expect.stringContaining("replicate_ignore_table = app.logs, replicate_rewrite_db = (a,b)"),
  });
});

test("on a host without data, --check tells the operator to enable the binary log and to provision the member", async () => {
  write("skip-log-bin");
  const dataDirectory = join(member.dataDirectory, "..", "empty");
  mkdirSync(dataDirectory);
  const empty = MYSQL.engineOf({ ...member, dataDirectory }, software);
  onTestFinished(() => empty.close());
  const complaints = async () => (await empty.check()).filter(({ level }) => level !== "ok");
  const [, log] = await complaints();
  await type(log?.remedy ?? "", PHRASES);
  expect(await complaints()).toMatchObject([{ remedy: "when the agent runs: rex datasource db1 provision" }]);
});
