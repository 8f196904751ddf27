/** What people do with MariaDB servers, and what becomes of a failover then. db1 is the primary, db2 its replica. */
import { execFileSync } from "node:child_process";
import {
  appendFileSync,
  chmodSync,
  cpSync,
  mkdirSync,
  readdirSync,
  readFileSync,
  renameSync,
  rmSync,
  truncateSync,
  writeFileSync,
} from "node:fs";
import { dirname, join } from "node:path";
import { setTimeout as pause } from "node:timers/promises";
import { createConnection, type Connection } from "mysql2/promise";
import { afterAll, beforeAll, expect, test } from "vitest";
import { comparePositions, parseLsn, type Position } from "#shared/domain/position.ts";
import type { TailRange, Engine } from "../../../agent/engine/engine.ts";
import { serverProcesses } from "../../../agent/os/processes.ts";
import { ServerConnection } from "../../../agent/engine/binlog/connection/connection.ts";
import { getSocketPath } from "../../../agent/engine/binlog/options.ts";
import {
  AGENT,
  CLIENT,
  launchMariadb,
  mariadbDirectory,
  createMariadbEngine,
  optionFilePath,
  MARIADB,
} from "../../support/harness/mariadb.ts";
import { demoAccount, type RealMember, removeDirectory } from "../../support/harness/postgres.ts";
import { createServers } from "../../support/harness/test-servers.ts";
import { until } from "../../support/harness/until.ts";
import { printedRemedy } from "../check-remedies/printed.ts";
import { OUTLASTED_MS, slowTransaction } from "./slow-transaction.ts";
import { statementsIn } from "../binlog/watched.ts";

const STEP_MS = 30_000;
const FENCE = { fastMs: 30_000, killMs: 30_000, deadlineMs: 45_000 };
const KILL = { fastMs: 0, killMs: 0, deadlineMs: 20_000 };

let directory: string;
let members: RealMember[];
let engines: Engine[];
let timeline = 1;

beforeAll(async () => {
  const servers = await createServers(MARIADB, { count: 2 });
  ({ directory, members } = servers);
  engines = members.map((member) => MARIADB.engineOf(member, servers));
  for (const engine of engines) await engine.start(STEP_MS);
  await promote(0);
  await sql(0, `CREATE TABLE ${CLIENT}.kept (id INT PRIMARY KEY AUTO_INCREMENT, said TEXT)`);
  await follow(1);
});

afterAll(async () => {
  for (const engine of engines) {
    await engine.fence(KILL);
    await engine.close();
  }
  await removeDirectory(directory);
});

function engineOf(index: number): Engine {
  const engine = engines[index];
  if (!engine) throw new Error(`no member ${index}`);
  return engine;
}

async function connect(index: number): Promise<Connection> {
  const member = members[index];
  if (!member) throw new Error(`no member ${index}`);
  const connection = await createConnection({ socketPath: getSocketPath(member), user: AGENT });
  connection.on("error", () => {});
  return connection;
}

async function sql(index: number, text: string): Promise<Record<string, unknown>[]> {
  const connection = await connect(index);
  const [rows] = await connection.query(text);
  await connection.end();
  return Array.isArray(rows) ? (rows as Record<string, unknown>[]) : [];
}

async function promote(index: number): Promise<void> {
  timeline += 1;
  expect(await engineOf(index).promote(timeline, STEP_MS)).toEqual({ ok: true });
}

async function positionOf(index: number): Promise<Position> {
  const { position } = await engineOf(index).observe();
  if (!position) throw new Error("no position");
  return position;
}

/** Has the other member follow, until both have the same. */
async function follow(index: number): Promise<void> {
  expect(await engineOf(index).follow(engineOf(1 - index).endpoint, STEP_MS)).toEqual({ ok: true });
  await until("the replica has all", async () => {
    const { latencyMs, receiver, position } = await engineOf(index).observe();
    const isLevel = position?.lsn === (await positionOf(1 - index)).lsn;
    return isLevel && receiver.streaming && latencyMs === 0;
  });
}

async function write(index: number, count: number): Promise<void> {
  for (let each = 0; each < count; each += 1) await sql(index, `INSERT INTO ${CLIENT}.kept (said) VALUES ('it')`);
}

/** A new table on db1, filled in one transaction. Its keys make that slow to apply. */
async function writeLarge(rows: number): Promise<void> {
  await sql(0, `CREATE TABLE ${CLIENT}.large (id INT PRIMARY KEY, a INT, b INT, KEY (a), KEY (b))`);
  await sql(0, `INSERT INTO ${CLIENT}.large SELECT seq, RAND() * 1e9, RAND() * 1e9 FROM ${CLIENT}.seq_1_to_${rows}`);
}

async function writeSlow(applyMs?: number): Promise<void> {
  for (const statement of slowTransaction(applyMs)) await sql(0, statement);
}

async function countOn(index: number): Promise<number> {
  return Number((await sql(index, `SELECT COUNT(*) AS n FROM ${CLIENT}.kept`))[0]?.["n"]);
}

async function untilReceived(index: number): Promise<void> {
  const { lsn } = await positionOf(1 - index);
  await until("all is received", async () => (await positionOf(index)).lsn === lsn);
}

/** The primary dies, the replica takes over, and the dead one comes back as its replica. */
async function failOver(from: number): Promise<void> {
  expect(await engineOf(1 - from).freeze(STEP_MS)).toEqual({ ok: true });
  expect(await engineOf(from).fence(KILL)).toEqual({ ok: true });
  await promote(1 - from);
}

async function comeBack(index: number): Promise<void> {
  expect(await engineOf(index).start(STEP_MS)).toEqual({ ok: true });
  await follow(index);
}

/** Takes connections until the server has none left. */
async function fill(index: number): Promise<Connection[]> {
  const { host = "", port = 0 } = members[index] ?? {};
  const taken: Connection[] = [];
  const next = () => createConnection({ host, port, user: CLIENT }).catch(() => null);
  for (let one = await next(); one !== null; one = await next()) {
    one.on("error", () => {});
    taken.push(one);
  }
  return taken;
}

// Spec: SWITCH-4
test("stopping the primary for a switch first sends the replica the rest of the log", async () => {
  const signalReplica = (name: string) => {
    for (const pid of serverProcesses(members[1]?.dataDirectory ?? "")) process.kill(pid, name);
  };
  await sql(0, `CREATE TABLE ${CLIENT}.late (said MEDIUMTEXT)`);
  signalReplica("SIGSTOP");
  // More than the sockets hold.
  await sql(0, `INSERT INTO ${CLIENT}.late SELECT REPEAT('x', 1000000) FROM ${CLIENT}.seq_1_to_32`);
  const { lsn } = await positionOf(0);
  expect(await engineOf(0).blockSessions({ drainMs: 0, deadlineMs: STEP_MS, successor: "db2" })).toMatchObject({
    ok: true,
  });
  const stopping = engineOf(0).fence({ fastMs: 300_000, killMs: 300_000, deadlineMs: 300_000 });
  signalReplica("SIGCONT");
  expect(await stopping).toEqual({ ok: true });
  await until("the stream has ended", async () => !(await engineOf(1).observe()).receiver.streaming);
  const received = (await positionOf(1)).lsn;
  await engineOf(0).start(STEP_MS);
  await promote(0);
  await sql(0, `DROP TABLE ${CLIENT}.late`);
  await follow(1);
  expect(received).toBe(lsn);
});

test("when the agent discards a connection, its pending statement fails, and a statement on the next connection succeeds", async () => {
  const at = { socketPath: getSocketPath(members[0] as RealMember) };
  const connection = new ServerConnection({ at, user: AGENT, password: () => "" });
  await connection.connect();
  const asleep = connection.query("SELECT SLEEP(2)", STEP_MS);
  await until("it sleeps", async () => (await sql(0, "SHOW PROCESSLIST")).some(({ State }) => State === "User sleep"));
  connection.discard();
  const next = connection.query("SELECT 1 AS one", STEP_MS);
  await expect(asleep).rejects.toThrow("given up");
  expect(await next).toEqual([{ one: 1 }]);
  connection.discard();

  const unsent = connection.query("CREATE DATABASE unsent", STEP_MS);
  const opened = connection.connect();
  connection.discard();
  await expect(unsent).rejects.toThrow("given up");
  await opened;
  expect(await sql(0, "SHOW DATABASES LIKE 'unsent'")).toEqual([]);
});

// Spec: FREEZE-1
test("transactions that span files of the relay log outlive a restart of the replica", async () => {
  for (const step of ["STOP SLAVE", "SET GLOBAL max_relay_log_size = 4096", "START SLAVE IO_THREAD"])
    await sql(1, step);
  const large = `INSERT INTO ${CLIENT}.kept (said) SELECT REPEAT('x', 9000) FROM ${CLIENT}.seq_1_to_3`;
  await sql(0, large);
  await write(0, 1);
  await sql(0, large);
  await untilReceived(1);
  const written = await positionOf(0);
  expect(await engineOf(1).freeze(STEP_MS)).toEqual({ ok: true });
  expect(await engineOf(1).fence(KILL)).toEqual({ ok: true });
  // With these a start would cut off prepared transactions at the end of the binary log.
  appendFileSync(optionFilePath(members[1] as RealMember), "init-rpl-role = SLAVE\nrpl-semi-sync-slave-enabled = 1\n");
  expect(await engineOf(1).start(STEP_MS)).toEqual({ ok: true });
  expect(await sql(1, "SHOW STATUS LIKE 'Rpl_status'")).toMatchObject([{ Value: "AUTH_MASTER" }]);
  expect(await sql(1, "SELECT @@rpl_semi_sync_slave_enabled AS value")).toEqual([{ value: 0 }]);
  expect(await positionOf(1)).toEqual(written);
  await follow(1);
  expect(await countOn(1)).toBe(7);
  await sql(0, `DELETE FROM ${CLIENT}.kept`);
  await follow(1);
});

test("a replica that is killed while it streams applies the rest of its relay log at its start", async () => {
  await follow(1);
  await sql(1, "STOP SLAVE SQL_THREAD");
  await write(0, 3);
  await untilReceived(1);
  expect(await engineOf(1).fence(KILL)).toEqual({ ok: true });
  expect(await engineOf(1).start(STEP_MS)).toEqual({ ok: true });
  expect(await countOn(1)).toBe(3);
  await sql(0, `DELETE FROM ${CLIENT}.kept`);
  await follow(1);
});

/** As sessions do that are older than `SET GLOBAL binlog_format`. */
async function changeNothing(index: number): Promise<void> {
  await sql(index, `SET STATEMENT binlog_format = MIXED FOR UPDATE ${CLIENT}.kept SET said = '' WHERE id < 0`);
}

test("primary and replica agree on the position if an epoch ends with a statement that changes no row", async () => {
  await changeNothing(0);
  expect(await engineOf(0).fence(KILL)).toEqual({ ok: true });
  expect(await engineOf(0).start(STEP_MS)).toEqual({ ok: true });
  await promote(0);
  await follow(1);
  expect(await positionOf(1)).toEqual(await positionOf(0));
  expect(await sql(1, "SELECT @@global.binlog_format AS value")).toEqual([{ value: "ROW" }]);
});

test("a failover keeps the right position if the last transaction changed no row and the replica logged nothing for it", async () => {
  // Started by hand, it logs rows alone.
  for (const step of ["STOP SLAVE", "START SLAVE"]) await sql(1, step);
  await changeNothing(0);
  await untilReceived(1);
  await until("it has nothing left to apply", async () => (await engineOf(1).observe()).latencyMs === 0);
  const { timeline: last, lsn } = await positionOf(0);
  await failOver(0);
  expect((await positionOf(1)).history.at(-1)).toEqual({ timeline: last, endLsn: lsn });
  await comeBack(0);
  // And where it comes with the end of the dead primary's log.
  expect(await engineOf(0).freeze(STEP_MS)).toEqual({ ok: true });
  await changeNothing(1);
  const end = await positionOf(1);
  expect(await engineOf(1).fence(KILL)).toEqual({ ok: true });
  const fetch = (range: TailRange) => engineOf(1).readTail(range);
  expect(await engineOf(0).takeTail(end, fetch, STEP_MS)).toMatchObject({ ok: true });
  expect(await positionOf(0)).toEqual(end);
  await promote(0);
  expect(comparePositions(await positionOf(0), end)).toBe("covers");
  await comeBack(1);
});

test("a promotion applies everything received although a backup holds the replica's global lock", async () => {
  const backup = await connect(1);
  await backup.query("FLUSH TABLES WITH READ LOCK");
  const idle = await connect(1);
  await write(0, 5);
  await untilReceived(1);
  await failOver(0);
  // It would write under the replica's server id.
  await expect(idle.query("SELECT 1")).rejects.toThrow(/closed|lost|EPIPE|ECONNRESET/);
  expect(await countOn(1)).toBe(5);
  await comeBack(0);
});

test("a promotion terminates a reader that blocks DDL which is still to be applied", async () => {
  const reader = await connect(0);
  const reading = reader.query(`SELECT SLEEP(60) FROM ${CLIENT}.kept LIMIT 1`).then(
    () => "read on",
    () => "was ended",
  );
  await until("it reads", async () => (await sql(0, "SHOW PROCESSLIST")).some(({ State }) => State === "User sleep"));
  await sql(1, `ALTER TABLE ${CLIENT}.kept ADD COLUMN more INT`);
  await untilReceived(0);
  await failOver(1);
  expect(await reading).toBe("was ended");
  expect(await sql(0, `SHOW COLUMNS FROM ${CLIENT}.kept`)).toHaveLength(3);
  await comeBack(1);
});

// Spec: CHOOSE-8
test("a promotion succeeds although a received transaction takes longer to apply than the promotion's timeout", async () => {
  await writeSlow();
  await untilReceived(1);
  expect(await engineOf(1).freeze(STEP_MS)).toEqual({ ok: true });
  expect(await engineOf(0).fence(KILL)).toEqual({ ok: true });
  const isLate = (await engineOf(1).observe()).latencyMs !== 0;
  timeline += 1;
  expect([isLate, await engineOf(1).promote(timeline, OUTLASTED_MS)]).toEqual([true, { ok: true }]);
  expect(await sql(1, `SELECT COUNT(*) AS n FROM ${CLIENT}.slow`)).toEqual([{ n: 1 }]);
  await sql(1, `DROP TABLE ${CLIENT}.slow`);
  await comeBack(0);
  await failOver(1);
  await comeBack(1);
});

// Spec: CHOOSE-10
test.each([
  {
    what: "a transaction that takes longer to apply than the fetch may take",
    before: () => Promise.resolve(),
    applyMs: undefined,
  },
  {
    what: "a transaction that the lock of a backup holds up",
    before: async () => (await connect(1)).query("FLUSH TABLES WITH READ LOCK"),
    applyMs: 0,
  },
])(
  "a replica fetches an unreplicated write from the dead primary, although it is still applying $what",
  async ({ before, applyMs }) => {
    await before();
    await writeSlow(applyMs);
    await untilReceived(1);
    expect(await engineOf(1).freeze(STEP_MS)).toEqual({ ok: true });
    await write(0, 1);
    const [end, acknowledged] = [await positionOf(0), await countOn(0)];
    expect(await engineOf(0).fence(KILL)).toEqual({ ok: true });
    const isLate = (await engineOf(1).observe()).latencyMs !== 0;
    const fetch = (range: TailRange) => engineOf(0).readTail(range);
    expect([isLate, await engineOf(1).takeTail(end, fetch, OUTLASTED_MS)]).toMatchObject([true, { ok: true }]);
    await promote(1);
    expect(await countOn(1)).toBe(acknowledged);
    await sql(1, `DROP TABLE ${CLIENT}.slow`);
    await comeBack(0);
    await failOver(1);
    await comeBack(1);
  },
);

// Spec: CHOOSE-10
test("a replica's fetch of a dead primary's log can be cancelled during a long transaction, and is not blocked by a backup's lock", async () => {
  await writeLarge(300_000);
  await write(0, 1);
  await untilReceived(1);
  expect(await engineOf(1).freeze(STEP_MS)).toEqual({ ok: true });
  await write(0, 1);
  const end = await positionOf(0);
  const fetch = (range: TailRange) => engineOf(0).readTail(range);
  expect(await engineOf(0).fence(KILL)).toEqual({ ok: true });
  const taking = engineOf(1).takeTail(end, fetch, STEP_MS);
  engineOf(1).cancelCopy();
  expect(await taking).toMatchObject({ ok: false, code: "called-off" });
  const following = engineOf(1).follow(engineOf(0).endpoint, STEP_MS);
  engineOf(1).cancelCopy();
  expect(await following).toMatchObject({ ok: false, code: "called-off" });

  // Twice, because readers come back when they are ended.
  const again = engineOf(1).takeTail(end, fetch, STEP_MS);
  const lockUntilEnded = async (): Promise<void> => {
    const backup = await connect(1);
    const ended = new Promise((resolve) => backup.once("error", resolve));
    await backup.query("FLUSH TABLES WITH READ LOCK");
    await ended;
  };
  for (let each = 0; each < 2; each += 1) await Promise.race([again, lockUntilEnded().catch(String)]);
  expect(await again).toMatchObject({ ok: true });
  await promote(1);
  await sql(1, `DROP TABLE ${CLIENT}.large`);
  await comeBack(0);
  await failOver(1);
  await comeBack(1);
});

test("an administrator's scheduled event runs only on the primary, and is reported if it does not run there", async () => {
  await sql(0, "SET GLOBAL event_scheduler = ON");
  // It is due when the failover is over: a row that only the dead primary has would keep that from coming back.
  const schedule = "EVERY 1 SECOND STARTS CURRENT_TIMESTAMP + INTERVAL 4 SECOND";
  const body = `INSERT INTO ${CLIENT}.kept (said) VALUES ('e')`;
  await sql(0, `CREATE DEFINER = root@localhost EVENT ${CLIENT}.e ON SCHEDULE ${schedule} DO ${body}`);
  await untilReceived(1);
  await failOver(0);
  // The former primary's engine had no orders, and so has recorded nothing.
  const seen = await until("the event is named", async () => {
    const observation = await engineOf(1).observe();
    return observation.health.troubles.length > 0 ? observation : null;
  });
  expect(seen.health.troubles).toMatchObject([{ code: "events-disabled", detail: "app.e" }]);
  await comeBack(0);
  await pause(5_000);
  expect((await positionOf(0)).own).toBeUndefined();

  const [enable = ""] = statementsIn(printedRemedy(seen, "events-disabled"));
  await sql(1, enable.replace("ACCOUNT", "root@localhost").replace("NAME", `${CLIENT}.e`));
  const events = await sql(1, "SELECT definer, status FROM information_schema.events");
  expect(events).toEqual([{ definer: "root@localhost", status: "ENABLED" }]);
  await until("no trouble", async () => {
    const { report, health } = await engineOf(1).observe();
    return report.state === "running" && health.troubles.length === 0;
  });
  await sql(1, `DROP EVENT ${CLIENT}.e`);
});

test("a promotion starts the event scheduler if the option files enable it, and the agent sees only one server process throughout", async () => {
  const member = members[0] as RealMember;
  const options = readFileSync(optionFilePath(member));
  appendFileSync(optionFilePath(member), "event_scheduler = ON\n");
  const scheduler = async () => (await sql(0, "SELECT @@global.event_scheduler AS value"))[0]?.["value"];
  expect(await scheduler()).toBe("OFF");
  await untilReceived(0);
  await failOver(1);
  const seen = new Set<number>();
  await until("the scheduler runs", async () => {
    for (const pid of serverProcesses(member.dataDirectory)) seen.add(pid);
    return (await scheduler()) === "ON";
  });
  expect(seen.size).toBe(1);
  writeFileSync(optionFilePath(member), options);
  await comeBack(1);
  await failOver(0);
  await comeBack(0);
});

test("a trigger with another account as its definer runs once for each row, before and after a failover", async () => {
  await sql(1, `CREATE TABLE ${CLIENT}.seen (id INT)`);
  const what = `AFTER INSERT ON ${CLIENT}.kept FOR EACH ROW INSERT INTO ${CLIENT}.seen VALUES (NEW.id)`;
  await sql(1, `CREATE DEFINER = ${CLIENT}@'%' TRIGGER ${CLIENT}.notes ${what}`);
  await write(1, 2);
  await untilReceived(0);
  await failOver(1);
  await write(0, 3);
  await comeBack(1);
  for (const index of [0, 1]) expect(await sql(index, `SELECT id FROM ${CLIENT}.seen`)).toHaveLength(5);
  await sql(0, `DROP TRIGGER ${CLIENT}.notes`);
  await untilReceived(1);
  await failOver(0);
  await comeBack(0);
});

test("a replica whose crash left master.info empty follows again, and lacks no rows", async () => {
  expect(await engineOf(0).fence(KILL)).toEqual({ ok: true });
  truncateSync(join(members[0]?.dataDirectory ?? "", "master.info"));
  await write(1, 3);
  await comeBack(0);
  expect(await countOn(0)).toBe(await countOn(1));
});

test("a replica is promoted although readers use all its connections", async () => {
  const reserved = await connect(0);
  await reserved.query("SET GLOBAL max_connections = 12");
  const taken = await fill(0);
  // The one that only an administrator gets is taken as well.
  const last = await connect(0).catch(() => null);
  await failOver(1);
  expect((await engineOf(0).observe()).report).toMatchObject({ writable: true });
  await sql(0, "SET GLOBAL max_connections = 100");
  for (const connection of [...taken, reserved, ...(last ? [last] : [])]) connection.destroy();
  await comeBack(1);
  await failOver(0);
  await comeBack(0);
});

// Spec: FENCE-2, SWITCH-1
test("a server without free connections is still observed, and its sessions can be blocked", async () => {
  await sql(1, "SET GLOBAL max_connections = 12");
  const taken = await fill(1);
  expect(taken.length).toBeGreaterThan(5);
  expect((await engineOf(1).observe()).report).toMatchObject({ state: "running" });
  const block = await engineOf(1).blockSessions({ drainMs: 1_000, successor: "db1", deadlineMs: 10_000 });
  expect(block).toEqual({ ok: true, value: String(taken.length) });
  await engineOf(1).unblockSessions(STEP_MS);
  for (const connection of taken) connection.destroy();
  await sql(1, "SET GLOBAL max_connections = 100");
});

/** What a busy server is in the middle of. Resolves when all of it has begun; the sessions are to be closed. */
async function keepBusy(index: number): Promise<Connection[]> {
  const [transaction, altering, older] = [await connect(index), await connect(index), await connect(index)];
  await transaction.query("BEGIN");
  await transaction.query(`INSERT INTO ${CLIENT}.kept (said) SELECT REPEAT('x', 500) FROM ${CLIENT}.seq_1_to_20000`);
  altering.query(`ALTER TABLE ${CLIENT}.big FORCE, ALGORITHM = COPY`).catch(() => {});
  older.query(`INSERT INTO ${CLIENT}.plain SELECT seq FROM ${CLIENT}.seq_1_to_1000000`).catch(() => {});
  await pause(100);
  return [transaction, altering, older];
}

async function expectEqual(): Promise<void> {
  for (const table of ["kept", "big"]) {
    const [a, b] = [
      await sql(0, `CHECKSUM TABLE ${CLIENT}.${table}`),
      await sql(1, `CHECKSUM TABLE ${CLIENT}.${table}`),
    ];
    expect(a).toEqual(b);
  }
  for (const index of [0, 1]) expect((await positionOf(index)).own).toBeUndefined();
}

test("a primary that is killed amid DDL, a long transaction and a write to MyISAM comes back as a replica", async () => {
  await sql(1, `CREATE TABLE ${CLIENT}.big (id INT PRIMARY KEY, said TEXT)`);
  await sql(1, `INSERT INTO ${CLIENT}.big SELECT seq, REPEAT('x', 200) FROM ${CLIENT}.seq_1_to_50000`);
  await sql(1, `CREATE TABLE ${CLIENT}.plain (id INT) ENGINE=MyISAM`);
  await untilReceived(0);
  const busy = await keepBusy(1);
  await failOver(1);
  for (const connection of busy) connection.destroy();
  await comeBack(1);
  await expectEqual();
  // The long transaction had never been committed.
  expect(await countOn(1)).toBeLessThan(20_000);
});

// Spec: SWITCH-1, SWITCH-4
test("a switch ends a long transaction, a global lock, and the sessions of privileged accounts that keep writing", async () => {
  await sql(0, `DROP TABLE ${CLIENT}.plain`);
  await sql(0, `CREATE TABLE ${CLIENT}.admins (id INT)`);
  await sql(0, `CREATE TABLE ${CLIENT}.plain (id INT) ENGINE=InnoDB`);
  await untilReceived(1);
  const busy = await keepBusy(0);
  let acknowledged = 0;
  const writes = new AbortController();
  // As an administrator, who connects again whenever the session is ended.
  const writing = (async () => {
    while (!writes.signal.aborted) {
      const done = await sql(0, `INSERT INTO ${CLIENT}.admins VALUES (${acknowledged + 1})`).then(
        () => true,
        () => false,
      );
      if (done) acknowledged += 1;
    }
  })();
  await until("writes", async () => acknowledged > 5);
  const backup = await connect(0);
  const locked = backup.query("FLUSH TABLES WITH READ LOCK").catch(() => {});
  // It also names the transactions that are a second old by now.
  expect(await engineOf(0).prepareStop(STEP_MS)).toMatchObject({ ok: true });
  const block = await engineOf(0).blockSessions({ drainMs: 300, successor: "db2", deadlineMs: STEP_MS });
  expect(block).toMatchObject({ ok: true });
  expect(await engineOf(0).fence(FENCE)).toEqual({ ok: true });
  writes.abort();
  await Promise.all([writing, locked]);
  for (const connection of [...busy, backup]) connection.destroy();
  const { timeline: last, lsn } = await positionOf(0);
  const fetch = (range: TailRange) => engineOf(0).readTail(range);
  expect(await engineOf(1).freeze(STEP_MS)).toEqual({ ok: true });
  expect(await engineOf(1).takeTail({ timeline: last, lsn }, fetch, STEP_MS)).toMatchObject({ ok: true });
  await promote(1);
  expect((await sql(1, `SELECT id FROM ${CLIENT}.admins`)).length).toBeGreaterThanOrEqual(acknowledged);
  await comeBack(0);
  await expectEqual();
});

test("a replica reports that the binary log it needs was purged", async () => {
  expect(await engineOf(0).freeze(STEP_MS)).toEqual({ ok: true });
  const held = parseLsn((await positionOf(0)).lsn);
  for (let file = 0; file < 3; file += 1) {
    await write(1, 2);
    await sql(1, "FLUSH BINARY LOGS");
  }
  const [newest] = await sql(1, "SHOW MASTER STATUS");
  // A file stays until the storage engine has flushed what is in it, and its last reader has gone.
  await until("the log that it needs is removed", async () => {
    await sql(1, `PURGE BINARY LOGS TO '${String(newest?.["File"])}'`);
    return parseLsn((await engineOf(1).observe()).health.logStart ?? "0/0") > held;
  });
  expect(await engineOf(0).follow(engineOf(1).endpoint, STEP_MS)).toEqual({ ok: true });
  await until("it says why it receives nothing", async () => {
    const { troubles } = (await engineOf(0).observe()).health;
    return troubles.some(({ code, detail }) => code === "not-streaming" && detail.includes("purged"));
  });
});

// Spec: RECOVER-1
test("a replica with a local write that needs purged log is rebuilt from the primary, which keeps serving", async () => {
  await sql(0, `INSERT INTO ${CLIENT}.kept (said) VALUES ('mine')`);
  expect((await positionOf(0)).own).toMatch(/^0-\d+-\d+$/);
  const writing = write(1, 50);
  const outcome = await engineOf(0).rebuild(engineOf(1).endpoint, { timeline: 1, lsn: "0/0" }, 2 * STEP_MS);
  expect(outcome).toMatchObject({ ok: true, detail: expect.stringContaining(".diverged-") as string });
  expect((await engineOf(0).observe()).report).toEqual({ state: "stopped" });
  await writing;
  await comeBack(0);
  expect(await countOn(0)).toBe(await countOn(1));
  expect((await positionOf(0)).own).toBeUndefined();
});

test("a former primary restored from an older backup gets its own later writes back from the new primary", async () => {
  // Under the id of the option file, as an adopted primary writes.
  const member = members[0] as RealMember;
  const backup = `${member.dataDirectory}.backup`;
  expect(await engineOf(1).fence(FENCE)).toEqual({ ok: true });
  expect(await engineOf(0).fence(FENCE)).toEqual({ ok: true });
  cpSync(member.dataDirectory, backup, { recursive: true, preserveTimestamps: true });
  expect(await engineOf(0).start(STEP_MS)).toEqual({ ok: true });
  await engineOf(0).freeze(STEP_MS);
  await promote(0);
  await sql(0, "SET GLOBAL server_id = 1");
  await write(0, 3);
  expect(await engineOf(1).start(STEP_MS)).toEqual({ ok: true });
  await follow(1);
  expect(await engineOf(0).fence(FENCE)).toEqual({ ok: true });
  await promote(1);
  rmSync(member.dataDirectory, { recursive: true });
  renameSync(backup, member.dataDirectory);
  execFileSync("chown", ["-R", `--reference=${member.socketDirectory}`, member.dataDirectory]);
  await comeBack(0);
  expect(await countOn(0)).toBe(await countOn(1));
});

/** Moves a stopped server's binary log to where Debian's option file proposes it: outside its data directory. */
function moveLogOut(member: RealMember): string {
  const outside = join(directory, "log");
  mkdirSync(outside);
  const files = readdirSync(member.dataDirectory).filter((name) => name.startsWith("binlog."));
  for (const name of files) renameSync(join(member.dataDirectory, name), join(outside, name));
  execFileSync("chown", ["-R", `--reference=${member.socketDirectory}`, outside]);
  appendFileSync(optionFilePath(member), `log-bin = ${outside}/binlog\n`);
  return outside;
}

test("a binary log outside the data directory is set aside when the server is rebuilt", async () => {
  expect(await engineOf(0).fence(FENCE)).toEqual({ ok: true });
  const outside = moveLogOut(members[0] as RealMember);
  await comeBack(0);
  const before = readdirSync(outside).filter((name) => /\d$/.test(name));
  const outcome = await engineOf(0).rebuild(engineOf(1).endpoint, { timeline: 1, lsn: "0/0" }, 2 * STEP_MS);
  expect(outcome).toMatchObject({ ok: true });
  const kept = readdirSync(join(members[0]?.dataDirectory ?? "", "..", "kept"), { recursive: true }).map(String);
  for (const name of before) expect(kept).toContainEqual(expect.stringContaining(name));
  await comeBack(0);
  expect(await countOn(0)).toBe(await countOn(1));
});

test("a replica whose relay log is in a folder of its data directory follows again after a restart", async () => {
  const member = members[0] as RealMember;
  const folder = join(member.dataDirectory, "logs");
  mkdirSync(folder);
  execFileSync("chown", [`--reference=${member.socketDirectory}`, folder]);
  appendFileSync(optionFilePath(member), "relay-log = logs/relay\n");
  for (let restart = 0; restart < 2; restart += 1) {
    expect(await engineOf(0).fence(FENCE)).toEqual({ ok: true });
    await comeBack(0);
  }
  expect(readdirSync(folder)).toContain("relay.index");
  await write(1, 3);
  await until("it has them", async () => (await countOn(0)) === (await countOn(1)));
});

test("a server that fails to start reports why, even if it has its own error log file", async () => {
  expect(await engineOf(0).fence(FENCE)).toEqual({ ok: true });
  const options = optionFilePath(members[0] as RealMember);
  const before = readFileSync(options, "utf8");
  appendFileSync(options, "log-error = own\ninnodb-data-home-dir = /nowhere\n");
  const outcome = await engineOf(0).start(STEP_MS);
  expect(outcome).toMatchObject({ ok: false, code: "exited", detail: expect.stringMatching(/InnoDB.*own\.err/) });
  writeFileSync(options, before);
  await comeBack(0);
});

test("a rebuild that fails leaves the server as it was", async () => {
  const before = await positionOf(0);
  const nobody = { host: "127.0.0.1", port: 1 };
  expect(await engineOf(0).rebuild(nobody, before, STEP_MS)).toMatchObject({ ok: false, code: "clone-failed" });
  await follow(0);
});

// Spec: FOUND-2
test("a server that was restarted and made writable by hand is reported, and the problem clears once the agent promotes that server", async () => {
  expect(await engineOf(1).fence(FENCE)).toEqual({ ok: true });
  await launchMariadb(members[1] as RealMember, { binDirectory: mariadbDirectory(), account: await demoAccount() });
  await sql(1, "SET GLOBAL read_only = 0");
  // Before it has written anything.
  expect((await engineOf(1).observe()).health.troubles).toMatchObject([{ code: "server-id-reset" }]);
  await write(1, 3);
  await until("its replica has them", async () => (await countOn(0)) === (await countOn(1)));
  expect((await positionOf(0)).own).toBe((await positionOf(1)).own);
  await sql(1, "SET GLOBAL read_only = 1");
  await promote(1);
  await follow(0);
  for (const index of [0, 1]) expect((await positionOf(index)).own).toBeUndefined();
  expect(comparePositions(await positionOf(0), await positionOf(1))).toBe("equal");
  expect((await engineOf(1).observe()).health.troubles).toEqual([]);
});

// Spec: SWITCH-4
async function stopLog(index: number): Promise<void> {
  const [row] = await sql(index, "SELECT @@log_bin_basename AS name");
  const logs = dirname(String(row?.["name"]));
  chmodSync(logs, 0o500);
  await sql(index, "FLUSH LOCAL BINARY LOGS").catch(() => {});
  chmodSync(logs, 0o700);
}

test("a replica's position excludes transactions that it applied while its binary logging was stopped", async () => {
  const { report } = await engineOf(0).observe();
  const [primary, replica] = report.state === "running" && report.writable ? [0, 1] : [1, 0];
  await sql(primary, `INSERT INTO ${CLIENT}.kept (id, said) VALUES (-1, 'before')`);
  await follow(replica);
  const logged = await positionOf(replica);
  await stopLog(replica);
  await sql(primary, `UPDATE ${CLIENT}.kept SET said = 'after' WHERE id = -1`);
  const applied = () => sql(replica, `SELECT 1 FROM ${CLIENT}.kept WHERE said = 'after'`);
  await until("it has applied the row", async () => (await applied()).length === 1);
  expect((await engineOf(replica).observe()).health.troubles).toMatchObject([{ code: "log-stopped" }]);
  await sql(replica, "STOP SLAVE");
  await sql(replica, "RESET SLAVE");
  expect(await engineOf(replica).freeze(STEP_MS)).toEqual({ ok: true });
  expect(await engineOf(replica).fence(FENCE)).toEqual({ ok: true });
  expect(await engineOf(replica).start(STEP_MS)).toEqual({ ok: true });
  expect(await positionOf(replica)).toEqual(logged);
  // It is put back by hand, so that it can apply the row again.
  await sql(replica, `SET STATEMENT sql_log_bin = 0 FOR UPDATE ${CLIENT}.kept SET said = 'before' WHERE id = -1`);
  await follow(replica);
});

test("a primary whose binary logging stopped at a failed rotation is reported, refuses a switch, and reports no log position", async () => {
  const { report } = await engineOf(0).observe();
  const primary = report.state === "running" && report.writable ? 0 : 1;
  const logOf = async () => (await sql(primary, "SHOW MASTER STATUS"))[0]?.["File"];
  const before = await logOf();
  expect(await engineOf(primary).prepareStop(STEP_MS)).toEqual({ ok: true });
  expect(await logOf()).toBe(before);
  await stopLog(primary);
  const { position, health } = await engineOf(primary).observe();
  expect(position).toBeNull();
  expect(health.troubles).toMatchObject([{ code: "log-stopped" }]);
  expect(await engineOf(primary).prepareStop(STEP_MS)).toMatchObject({ ok: false, code: "log-stopped" });
  expect(await engineOf(primary).fence(FENCE)).toEqual({ ok: true });
  expect(await engineOf(primary).observe()).toMatchObject({ position: null, shutdownLsn: null, isWhole: true });
  // An agent that has just started knows only the files.
  const [account, binDirectory] = [await demoAccount(), mariadbDirectory()];
  const later = createMariadbEngine(members[primary] as RealMember, { binDirectory, account });
  expect(await later.observe()).toMatchObject({ shutdownLsn: null, isWhole: true });
  await later.close();
  expect(await engineOf(primary).start(STEP_MS)).toEqual({ ok: true });
  await promote(primary);
  await follow(1 - primary);
});

test("--check passes on a sound server, and reports each setting that is wrong", async () => {
  // Earlier tests have left tables without a key.
  const complaints = async () =>
    (await engineOf(1).check()).filter(({ level, code }) => level !== "ok" && code !== "tables-without-keys");
  expect(await complaints()).toEqual([]);
  await sql(1, "SET GLOBAL gtid_domain_id = 7");
  // One line stops the setup, and the other is watched. `validate` lists them as one.
  const remedy = expect.stringContaining("SET GLOBAL gtid_domain_id = 0");
  expect(await complaints()).toMatchObject([
    { code: "gtid-domains", remedy, sameAs: expect.arrayContaining(["gtid-domain-id"]) },
    { code: "gtid-domain-id", remedy },
  ]);
  await sql(1, `CREATE TABLE ${CLIENT}.old (id INT) ENGINE=MyISAM`);
  await sql(1, `CREATE TABLE ${CLIENT}.brief (id INT) ENGINE=MEMORY`);
  await sql(1, "STOP SLAVE");
  await sql(1, "SET GLOBAL replicate_wild_ignore_table = 'app.cache%'");
  const found = await complaints();
  const names = ["GTID domains", "replication filters", "tables without transactions"];
  expect(found.map(({ name }) => name)).toEqual(names);
  expect(found[0]?.remedy).toContain("DELETE_DOMAIN_ID");
  expect(found[1]?.found).toContain("replicate_wild_ignore_table = app.cache%");
  for (const table of ["old", "brief"]) expect(found.at(-1)?.found).toContain(`${CLIENT}.${table}`);
  expect(await engineOf(1).fence(FENCE)).toEqual({ ok: true });
  expect((await engineOf(1).check())[0]).toMatchObject({ name: "server", ok: false });
});
