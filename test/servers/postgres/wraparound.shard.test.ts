/** A primary that runs out of transaction ids or multixact ids: what `ls` says, and that its remedy brings writes back. */
import { execFileSync } from "node:child_process";
import { join } from "node:path";
import { rmSync } from "node:fs";
import { afterAll, beforeAll, expect, test } from "vitest";
import { readOldestHolder } from "../../../agent/engine/postgres/probe/wraparound.ts";
import { printedRemedy } from "../check-remedies/printed.ts";
import { server } from "../../support/servers/servers.ts";
import { connect, type Node, query, STEP_MS, untilSeen } from "./members.ts";
import { createEngines, type TestEngines } from "../../support/harness/test-servers.ts";
import { POSTGRES } from "../../support/harness/database.ts";

const WRAP_AGE = 2 ** 31 - 1;

let stage: TestEngines;
let db1: Node;

beforeAll(async () => {
  stage = await createEngines(POSTGRES, {
    count: 1,
    binDirectory: server.binDirectory,
    settings: ["wal_level = logical", "max_prepared_transactions = 2", "autovacuum_naptime = 1"],
  });
  [db1] = stage.nodes as [Node];
  rmSync(join(db1.member.dataDirectory, "standby.signal"), { force: true });
  start();
  await sql("CREATE TABLE kept (n int); INSERT INTO kept VALUES (1)");
});

afterAll(() => stage.close());

const sql = (text: string) => query(db1.member, text);
const quotedIn = (remedy: string): string[] => [...remedy.matchAll(/`(.+?)`/g)].map(([, text = ""]) => text);

function shell(command: string): void {
  const { dataDirectory, logFile } = db1.member;
  const env = { PATH: `${stage.binDirectory}:/usr/bin:/bin`, PGDATA: dataDirectory };
  const options = { ...stage.account, env, cwd: dataDirectory, timeout: 2 * STEP_MS };
  execFileSync("sh", ["-c", `${command} >>${logFile}.by-hand 2>&1`], options);
}

function start(): void {
  shell(`pg_ctl -o "-k ${db1.member.socketDirectory}" start`);
}

/** Moves a counter ahead. The server needs the file that records the state of the next id. */
function jump(option: string, directory: string, segment: number): void {
  const file = `${directory}/${segment.toString(16).toUpperCase().padStart(4, "0")}`;
  shell("pg_ctl stop");
  shell(`pg_resetwal ${option} "$PGDATA" && truncate -s 256K ${file}`);
  start();
}

async function troubleOf(code: string) {
  const seen = await untilSeen(db1.engine, code, ({ health }) => health.troubles.some((each) => each.code === code));
  return { detail: seen.health.troubles.find((each) => each.code === code)?.detail, remedy: printedRemedy(seen, code) };
}

async function typeAll(remedy: string): Promise<void> {
  for (const text of quotedIn(remedy)) await (text.startsWith("vacuumdb") ? shell(text) : sql(text));
  await untilSeen(
    db1.engine,
    "no trouble",
    ({ report, health }) => report.state === "running" && !health.troubles.some(({ code }) => code.startsWith("wrap")),
  );
}

test("the oldest session or prepared transaction that holds VACUUM back is named, and the remedy ends it", async () => {
  const [prepared, open] = [await connect(db1.member), await connect(db1.member)];
  await prepared.query("BEGIN; INSERT INTO kept VALUES (2); PREPARE TRANSACTION 'it''s old'");
  const { rows } = await open.query<{ pid: number }>("SELECT pg_backend_pid() AS pid");
  await open.query("BEGIN; INSERT INTO kept VALUES (3)");
  for (const found of ["the prepared transaction 'it''s old'", `session ${rows[0]?.pid}`]) {
    const holder = await readOldestHolder(sql);
    expect(holder?.found).toBe(found);
    await sql(quotedIn(holder?.remedy ?? "")[0] ?? "");
  }
  // If the server has already closed the socket, the driver reports the failed write instead of the server's error.
  await expect(open.query("COMMIT")).rejects.toThrow(/terminat|connection|EPIPE|ECONNRESET/i);
  await prepared.end();
});

test("exhausted transaction ids cause a warning and then a problem, both naming the slot that holds VACUUM back", async () => {
  await sql("SELECT pg_create_logical_replication_slot('forgotten', 'pgoutput')");
  const jumpTo = (xid: number) => jump(`-x ${xid}`, "pg_xact", Math.floor(xid / 2 ** 20));
  jumpTo(2 ** 30);
  expect((await troubleOf("wraparound-near")).detail).toMatch(
    /has 1070 million transaction ids left, and the replication slot forgotten probably holds VACUUM back$/,
  );
  await sql("INSERT INTO kept VALUES (4)");
  jumpTo(2 ** 31 - 2 ** 15);
  const { detail, remedy } = await troubleOf("wraparound");
  expect(detail).toMatch(/has no transaction ids left, and the replication slot forgotten/);
  await expect(sql("INSERT INTO kept VALUES (5)")).rejects.toThrow("wraparound");
  await typeAll(remedy);
  await sql("INSERT INTO kept VALUES (5)");
  expect(await sql("SELECT n FROM kept ORDER BY n")).toEqual([{ n: 1 }, { n: 4 }, { n: 5 }]);
});

test("exhausted multixact ids are reported, and the remedy restores writes", async () => {
  // This lock keeps autovacuum from repairing the database at once.
  await sql("BEGIN; LOCK kept IN SHARE UPDATE EXCLUSIVE MODE; PREPARE TRANSACTION 'lock'");
  const next = WRAP_AGE - 50;
  jump(`-m ${next},1`, "pg_multixact/offsets", Math.floor(next / 2 ** 16));
  const { detail, remedy } = await troubleOf("wraparound");
  expect(detail).toMatch(/has no multixact ids left$/);
  const shareLock = "BEGIN; SELECT FROM kept FOR KEY SHARE; SAVEPOINT s; UPDATE kept SET n = n; COMMIT";
  await expect(sql(shareLock)).rejects.toThrow("wraparound");
  await sql("ROLLBACK PREPARED 'lock'");
  await typeAll(remedy);
  await sql(shareLock);
});
