/** Starts of a MariaDB server whose storage engine has only prepared its last commit. */
import { readFileSync, rmSync, writeFileSync } from "node:fs";
import { basename, join } from "node:path";
import { createConnection } from "mysql2/promise";
import { afterAll, beforeAll, expect, test } from "vitest";
import { isInUse } from "../../../agent/engine/binlog/log/events.ts";
import { getSocketPath } from "../../../agent/engine/binlog/options.ts";
import type { Engine } from "../../../agent/engine/engine.ts";
import { serverProcesses } from "../../../agent/os/processes.ts";
import { AGENT, CLIENT, MARIADB } from "../../support/harness/mariadb.ts";
import { type RealMember, removeDirectory } from "../../support/harness/postgres.ts";
import { createServers } from "../../support/harness/test-servers.ts";

const STEP_MS = 30_000;
const KILL = { fastMs: 0, killMs: 0, deadlineMs: 20_000 };
const REFUSAL = "Found 1 prepared transactions";
/** The kill can come too late to leave a prepared transaction. */
const MAX_KILLS = 20;

let directory: string;
let member: RealMember;
let engine: Engine;

beforeAll(async () => {
  const servers = await createServers(MARIADB, { count: 1 });
  directory = servers.directory;
  member = servers.members[0]!;
  engine = MARIADB.engineOf(member, servers);
  await engine.start(STEP_MS);
  await engine.promote(2, STEP_MS);
  await sql(`CREATE TABLE ${CLIENT}.kept (id INT PRIMARY KEY AUTO_INCREMENT)`);
});

afterAll(async () => {
  await engine.fence(KILL);
  await engine.close();
  await removeDirectory(directory);
});

async function sql(text: string): Promise<Record<string, unknown> | undefined> {
  const connection = await createConnection({ socketPath: getSocketPath(member), user: AGENT });
  const [rows] = await connection.query(text).finally(() => connection.end());
  return (rows as Record<string, unknown>[])[0];
}

/** Commits a row that InnoDB does not flush by itself, and returns the path of the binary log that has it. */
async function commit(): Promise<string> {
  await sql("SET GLOBAL innodb_flush_log_at_timeout = 2700");
  await sql(`INSERT INTO ${CLIENT}.kept VALUES (NULL)`);
  await engine.observe();
  return join(member.dataDirectory, String((await sql("SHOW MASTER STATUS"))?.["File"]));
}

const readState = () => sql(`SELECT COUNT(*) AS count, @@gtid_binlog_pos AS position FROM ${CLIENT}.kept`);
const hasRefused = () => readFileSync(member.logFile, "utf8").includes(REFUSAL);

test("a server that is killed after its shutdown has closed the binary log starts again, with every commit", async () => {
  for (let kills = 0; kills < MAX_KILLS && !hasRefused(); kills += 1) {
    const log = await commit();
    const before = await readState();
    const [pid] = serverProcesses(member.dataDirectory);
    process.kill(pid!, "SIGTERM");
    while (await isInUse(log));
    expect(await engine.fence(KILL)).toEqual({ ok: true });
    expect(await engine.start(STEP_MS)).toEqual({ ok: true });
    expect(await readState()).toEqual(before);
  }
  expect(hasRefused()).toBe(true);
});

test("a server whose newest binary log was deleted after a crash is not started, because that would roll a commit back", async () => {
  await sql("FLUSH LOCAL BINARY LOGS");
  const log = await commit();
  expect(await engine.fence(KILL)).toEqual({ ok: true });
  const index = log.replace(/\d+$/, "index");
  const others = readFileSync(index, "utf8").split("\n");
  writeFileSync(index, others.filter((line) => basename(line) !== basename(log)).join("\n"));
  rmSync(log);
  expect(await engine.start(STEP_MS)).toMatchObject({ ok: false, detail: expect.stringContaining(REFUSAL) });
});
