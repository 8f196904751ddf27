/** Synchronous replication of MySQL. db1 is the primary, db2 and db3 follow it. Their option files give all one server_id. */
import { setTimeout as pause } from "node:timers/promises";
import { createConnection, type RowDataPacket } from "mysql2/promise";
import { afterAll, beforeAll, expect, onTestFinished, test } from "vitest";
import { positionNumber } from "#shared/domain/position.ts";
import { getSocketPath } from "../../../agent/engine/binlog/options.ts";
import { BEFORE_BOOTSTRAP } from "../../../agent/engine/conditions.ts";
import { compareWithPrimary } from "../../../agent/engine/binlog/errant/find.ts";
import { MYSQL_GTIDS } from "../../../agent/engine/mysql/errant.ts";
import { assertOk } from "../../../agent/engine/refusal.ts";
import { AGENT, CLIENT, REPLICATOR } from "../../support/harness/mariadb.ts";
import { MYSQL } from "../../support/harness/mysql.ts";
import { removeDirectory } from "../../support/harness/postgres.ts";
import { notYet, until } from "../../support/harness/until.ts";
import { createServers } from "../../support/harness/test-servers.ts";
import { POLL_LIMITS, statementsIn, STEP_MS, WatchedServer } from "../binlog/watched.ts";

const OK = { ok: true };
/** Longer than a commit takes that waits for nobody. */
const WAIT_MS = 500;
/** With the replication account's name it is too long for an account. */
const DB3 = "db3.datacenter-west.example.com";

let directory: string;
let servers: WatchedServer[];
let [db1, db2, db3] = [] as unknown as [WatchedServer, WatchedServer, WatchedServer];
let version = 0;
let lastId = 0;

beforeAll(async () => {
  const software = await createServers(MYSQL, { count: 3, settings: ["server-id = 1", "sql-mode = ANSI_QUOTES"] });
  const { members } = software;
  ({ directory } = software);
  Object.assign(members[2] ?? {}, { name: DB3 });
  servers = members.map((member) => new WatchedServer(member, MYSQL.engineOf(member, software)));
  [db1, db2, db3] = servers as [WatchedServer, WatchedServer, WatchedServer];
  await Promise.all(servers.map(({ engine }) => assertOk(engine.start(STEP_MS))));
  await assertOk(db1.engine.promote(2, STEP_MS));
  await db1.run(`CREATE TABLE ${CLIENT}.kept (id INT PRIMARY KEY)`);
  for (const replica of [db2, db3]) await follow(replica);
  await sync(db2, ["db1", DB3]);
  await sync(db3, ["db1", "db2"]);
  await sync(db1, ["db2", DB3]);
});

afterAll(async () => {
  for (const server of servers) await server.close();
  await removeDirectory(directory);
});

async function valueOn({ member }: WatchedServer, sql: string): Promise<string> {
  const connection = await createConnection({ socketPath: getSocketPath(member), user: AGENT });
  const [[row = {}]] = await connection.query<RowDataPacket[]>(sql);
  await connection.end();
  return String(Object.values(row).at(-1));
}

function untilValue(server: WatchedServer, sql: string, wanted: string): Promise<unknown> {
  return until(`${sql}: ${wanted}`, POLL_LIMITS, async () => {
    const value = await valueOn(server, sql);
    return value === wanted || notYet(value);
  });
}

const status = (name: string) => `SHOW GLOBAL STATUS LIKE 'Rpl_semi_sync_source_${name}'`;
const rowsWith = (id: number) => `SELECT COUNT(*) FROM ${CLIENT}.kept WHERE id = ${id}`;

async function follow(replica: WatchedServer, upstream = db1): Promise<void> {
  expect(await replica.engine.follow(upstream.engine.endpoint, STEP_MS)).toEqual(OK);
}

async function freeze(...replicas: WatchedServer[]): Promise<void> {
  for (const { engine } of replicas) expect(await engine.freeze(STEP_MS)).toEqual(OK);
}

function setOf(members: string[], k: number) {
  version += 1;
  return { version, k, members };
}

async function sync({ engine }: WatchedServer, members: string[], k = 1): Promise<void> {
  expect(await engine.sync(setOf(members, k), STEP_MS)).toEqual(OK);
}

/** Begins a write. `soon` says what has become of it after a moment. */
async function write({ member: { host, port } } = db1) {
  const client = await createConnection({ host, port, user: CLIENT, database: CLIENT });
  client.on("error", () => {});
  onTestFinished(() => client.destroy());
  lastId += 1;
  const end = client.query(`INSERT INTO kept VALUES (${lastId})`).then(
    () => "acknowledged",
    () => "failed",
  );
  return { id: lastId, session: client.threadId, end, soon: () => Promise.race([end, pause(WAIT_MS, "waits")]) };
}

test("setting up synchronous replication logs no transaction on the replicas, and leaves their super_read_only on", async () => {
  expect(await (await write()).end).toBe("acknowledged");
  await untilValue(db1, status("clients"), "2");
  for (const replica of [db2, db3]) {
    await untilValue(replica, rowsWith(lastId), "1");
    expect(await valueOn(replica, "SELECT LOCATE(@@server_uuid, @@gtid_executed)")).toBe("0");
    const accounts = `SELECT COUNT(*) FROM mysql.user WHERE user LIKE '${REPLICATOR}.%'`;
    expect(await valueOn(replica, accounts)).toBe("2");
    await untilValue(replica, "SELECT CONCAT(@@super_read_only, @@sync_relay_log)", "11");
  }
});

test("a commit waits for the members of the sync set even if other replicas have it, and is not visible on the primary meanwhile", async () => {
  await sync(db1, ["db2"]);
  await freeze(db2);
  const written = await write();
  await untilValue(db3, rowsWith(written.id), "1");
  await db1.run(`KILL QUERY ${written.session}`);
  const behind = await write();
  expect([await written.soon(), await behind.soon()]).toEqual(["waits", "waits"]);
  expect(await valueOn(db1, rowsWith(written.id))).toBe("0");
  await untilValue(db3, rowsWith(behind.id), "1");
  // Its position has them, so that a new sync set is not taken for covered without them. Its disk is not suspected.
  const health = await until("both in its position", POLL_LIMITS, async () => {
    const { report, position, applied, health: found } = await db1.engine.observe();
    const hasBoth = report.state === "running" && positionNumber(position!) >= Number(applied) + 2;
    return hasBoth ? found : notYet(JSON.stringify({ report, position, applied }));
  });
  expect(health.commitWaitMs).toBeNull();
  // Nor are they errant on the replica that has them.
  const primary = { at: db1.engine.endpoint, user: REPLICATOR, password: () => "", takesKey: true };
  const query = async (sql: string) => [{ gtids: await valueOn(db3, sql) }];
  expect(await compareWithPrimary({ gtids: MYSQL_GTIDS, dataDirectory: "", query, primary })).toBeNull();
  await follow(db2);
  expect(await behind.end).toBe("acknowledged");
});

test("with `sync 2`, a commit with one acknowledgement keeps waiting, and adding a new member to the sync set is refused meanwhile", async () => {
  await sync(db1, ["db2", DB3, "db4"]);
  await follow(db3);
  await sync(db1, ["db2", DB3, "db4"], 2);
  expect(await (await write()).end).toBe("acknowledged");
  await freeze(db3);
  const written = await write();
  await untilValue(db2, rowsWith(written.id), "1");
  await sync(db1, [DB3, "db4"], 2);
  const refused = await db1.engine.sync(setOf([DB3, "db4", "db5"], 2), STEP_MS);
  expect(refused).toMatchObject({ ok: false, code: "commits-wait" });
  expect(await written.soon()).toBe("waits");
  await sync(db1, ["db2", DB3], 2);
  for (const replica of [db2, db3]) await follow(replica);
  expect(await written.end).toBe("acknowledged");
  await sync(db1, ["db2", DB3, "db5"], 2);
});

test("a waiting commit completes when fewer acknowledgements are required", async () => {
  await freeze(db3);
  const written = await write();
  expect(await written.soon()).toBe("waits");
  await sync(db1, ["db2"]);
  expect(await written.end).toBe("acknowledged");
});

// Spec: WATCH-1
test("the agent restores changed semi-sync settings, and reports waiting commits and acknowledgements from outside the sync set", async () => {
  const set = setOf(["db2"], 1);
  db1.orders = { ...BEFORE_BOOTSTRAP, role: "primary", sync: set };
  db2.orders = { ...BEFORE_BOOTSTRAP, role: "replica", sync: set, upstream: db1.engine.endpoint };
  onTestFinished(() => void (db1.orders = db2.orders = null));
  const changes = ["timeout = 1", "wait_point = AFTER_COMMIT", "enabled = 0"];
  const [said] = await Promise.all([
    db1.untilRepaired(["semi-sync-changed"], () =>
      db1.runAtOnce(...changes.map((change) => `SET GLOBAL rpl_semi_sync_source_${change}`)),
    ),
    db2.untilRepaired(["acknowledgements-changed", "relay-log-unsynced"], () =>
      db2.run("SET GLOBAL rpl_semi_sync_replica_enabled = 0, GLOBAL sync_relay_log = 0"),
    ),
  ]);
  expect(said).toContain("rpl_semi_sync_source_enabled is 0");
  db2.orders = null;
  await freeze(db2);
  const written = await write();
  await db1.untilTroubles("commits-wait");
  expect(await written.soon()).toBe("waits");
  await follow(db2);
  expect(await written.end).toBe("acknowledged");

  await follow(db3);
  await db3.run("STOP REPLICA IO_THREAD", "SET GLOBAL rpl_semi_sync_replica_enabled = 1", "START REPLICA IO_THREAD");
  const [trouble] = await db1.untilTroubles("foreign-acknowledger");
  await db3.run(...statementsIn(trouble?.remedy));
  await db1.untilTroubles();
});

test("a password change of the shared replication account is copied to the member's own replication account", async () => {
  const own = `SELECT HEX(authentication_string) FROM mysql.user WHERE user = '${REPLICATOR}.db2'`;
  await db1.run("SET sql_log_bin = 0", `ALTER USER ${REPLICATOR} IDENTIFIED BY 'it''s new'`);
  await sync(db1, ["db2"]);
  expect(await valueOn(db1, own)).toBe(await valueOn(db1, own.replace(".db2", "")));
  await db1.run("SET sql_log_bin = 0", `ALTER USER ${REPLICATOR} IDENTIFIED BY ''`);
  await sync(db1, ["db2"]);
});

// Spec: SYNC-11
test("a CREATE USER that waits for a replica's acknowledgement is ended with an error, so that the replica can still log in", async () => {
  await freeze(db2);
  const before = positionNumber((await db1.engine.observe()).position!);
  const changed = db1.run("CREATE USER blocking").then(
    () => "acknowledged",
    () => "failed",
  );
  // The wait itself can be missed: it is ended as soon as it blocks any login, also the agent's own.
  await until("it is in the log", POLL_LIMITS, async () => {
    const { report, position } = await db1.engine.observe();
    const isLogged = report.state === "running" && positionNumber(position!) > before;
    return isLogged || notYet(JSON.stringify({ report, position, before }));
  });
  // A client's login is blocked as well.
  const written = await write();
  expect([await changed, await written.soon()]).toEqual(["failed", "waits"]);
  await follow(db2);
  expect(await written.end).toBe("acknowledged");
});

// Spec: FENCE-1, SYNC-3, SYNC-11
test("a waiting commit is not acknowledged when its server stops, and a new primary acknowledges none until a member follows it", async () => {
  await freeze(db2, db3);
  const written = await write();
  await untilValue(db1, status("wait_sessions"), "1");
  expect(await db1.engine.fence({ fastMs: 3_000, killMs: 10_000, deadlineMs: STEP_MS })).toEqual(OK);
  expect(await written.end).toBe("failed");
  expect(await db2.engine.promote(3, STEP_MS)).toEqual(OK);
  const changed = db2.run("CREATE USER early");
  const next = await write(db2);
  expect(await next.soon()).toBe("waits");
  await follow(db3, db2);
  expect(await next.end).toBe("acknowledged");
  await changed;
});

// Spec: SYNC-9
test("an empty sync set releases the waiting commits", async () => {
  await freeze(db3);
  const written = await write(db2);
  expect(await written.soon()).toBe("waits");
  await sync(db2, [], 0);
  expect(await written.end).toBe("acknowledged");
});
