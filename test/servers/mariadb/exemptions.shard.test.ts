/** Accounts and routines that are exempt from `read_only` cannot write on a MariaDB replica. Spec: OPEN-13 */
import { setTimeout as pause } from "node:timers/promises";
import { beforeAll, afterAll, expect, onTestFinished, test } from "vitest";
import { DEMOTED } from "#shared/domain/messages.ts";
import { getErrorCode, ServerConnection } from "../../../agent/engine/binlog/connection/connection.ts";
import { getSocketPath } from "../../../agent/engine/binlog/options.ts";
import { buildRevocation } from "../../../agent/engine/mariadb/exemptions.ts";
import { AGENT } from "../../support/harness/mariadb.ts";
import { notYet, until } from "../../support/harness/until.ts";
import { KILL, makePair, OK, open, type Pair, type Server, STEP_MS } from "../binlog/pair.ts";

const READ_ONLY = 1_290;
const INSERT = "INSERT INTO app.kept VALUES (UUID_SHORT())";
const ODD = "o'd\\d` é";
/** Each way is an account and its statements. */
const WAYS: Record<string, [string, ...string[]]> = {
  "a privileged account": ["mighty", "SET SESSION TRANSACTION READ WRITE", INSERT],
  "an account with an odd name": [ODD, INSERT],
  "an account with SUPER of an old version": ["ancient", INSERT],
  "root over the network": ["root", INSERT],
  "a nested role": ["member", "SET ROLE ops", INSERT],
  "root's procedure": ["app", "CALL app.by_root()"],
  "a procedure of the agent's account": ["app", "CALL app.by_agent()"],
  "a role's procedure": ["app", "CALL app.by_role()"],
  "root's function": ["app", "SELECT app.put()"],
  "root's view": ["app", "SELECT * FROM app.putting"],
  "root's trigger": ["app", "INSERT INTO app.fired VALUES (UUID_SHORT())"],
};

let pair: Pair;
let [primary, replica] = [] as unknown as [Server, Server];
let timeline = 2;
let probing: NodeJS.Timeout;

beforeAll(async () => {
  pair = await makePair("mariadb");
  [primary, replica] = [pair.db1, pair.db2];
  await open(pair);
  const odd = "`o'd\\d`` é`";
  await primary.sql(
    ...["kept", "fired"].map((table) => `CREATE TABLE app.${table} (id BIGINT UNSIGNED PRIMARY KEY)`),
    `CREATE USER mighty, member, ancient, ${odd}`,
    `GRANT ALL ON *.* TO mighty, ${odd}`,
    "CREATE ROLE dba, ops",
    "GRANT ALL ON *.* TO dba",
    "GRANT dba TO ops",
    "GRANT ops TO member",
    `UPDATE mysql.global_priv SET priv = '{"access":${2 ** 15 + 3}}' WHERE user = 'ancient'`,
    "FLUSH PRIVILEGES",
    `CREATE DEFINER = root@localhost PROCEDURE app.by_root() ${INSERT}`,
    `CREATE PROCEDURE app.by_agent() ${INSERT}`,
    `CREATE DEFINER = dba PROCEDURE app.by_role() ${INSERT}`,
    `CREATE DEFINER = root@localhost FUNCTION app.put() RETURNS INT DETERMINISTIC BEGIN ${INSERT}; RETURN 1; END`,
    "CREATE DEFINER = root@localhost VIEW app.putting AS SELECT app.put()",
    `CREATE DEFINER = root@localhost TRIGGER app.fire AFTER INSERT ON app.fired FOR EACH ROW ${INSERT}`,
  );
  probing = setInterval(() => [primary, replica].forEach(({ engine }) => void engine.observe()), 500);
});

afterAll(() => {
  clearInterval(probing);
  return pair.remove();
});

function connect({ engine }: Server, user: string): ServerConnection {
  const connection = new ServerConnection({ at: engine.endpoint, user, password: () => "" });
  onTestFinished(() => connection.discard());
  return connection;
}

/** Returns the error's code, or 0 if the write has succeeded. */
async function attempt(server: Server, [user, ...statements]: [string, ...string[]]): Promise<number | string> {
  const connection = new ServerConnection({ at: server.engine.endpoint, user, password: () => "" });
  try {
    for (const sql of statements) await connection.query(sql);
    return 0;
  } catch (error) {
    return getErrorCode(error) || "lost";
  } finally {
    connection.discard();
  }
}

async function expectAllWays(server: Server, code: number): Promise<void> {
  const found: Record<string, unknown> = {};
  for (const [name, way] of Object.entries(WAYS)) found[name] = await attempt(server, way);
  expect(found).toEqual(Object.fromEntries(Object.keys(WAYS).map((name) => [name, code])));
}

async function untilApplied(): Promise<void> {
  const [{ end } = {}] = await primary.sql("SELECT @@gtid_binlog_pos AS end");
  expect(await replica.sql(`SELECT MASTER_GTID_WAIT('${String(end)}', 30) AS late`)).toEqual([{ late: 0 }]);
}

async function follow(): Promise<void> {
  expect(await replica.engine.follow(primary.engine.endpoint, STEP_MS)).toEqual(OK);
  await untilApplied();
}

async function crashReplica(): Promise<void> {
  expect([await replica.engine.fence(KILL), await replica.engine.start(STEP_MS)]).toEqual([OK, OK]);
}

async function untilRevoked(...roles: string[]): Promise<void> {
  await untilApplied();
  await until("the revocation", async () => {
    const grants = [await replica.sql("SELECT privilege_type FROM information_schema.user_privileges")];
    for (const role of ["dba", ...roles]) grants.push(await replica.sql(`SHOW GRANTS FOR ${role}`));
    return !/READ_ONLY ADMIN|ALL PRIVILEGES/.test(JSON.stringify(grants)) || notYet("it is granted");
  });
}

/** The time of a password's last change is each server's own. A replica's own roles must grant nothing. */
async function readTables(server: Server): Promise<unknown> {
  const rows =
    await server.sql(`SELECT CONCAT_WS('|', user, host, JSON_REMOVE(priv, '$.password_last_changed')) AS line FROM mysql.global_priv
    UNION SELECT CONCAT_WS('|', user, host, role, admin_option) FROM mysql.roles_mapping ORDER BY line`);
  const isInert = (line: string) => /^interrex_exempt_\w+\|\|{"access": ?0,|\|interrex_exempt_\w+\|Y$/.test(line);
  return rows.map(({ line }) => String(line)).filter((line) => server === primary || !isInert(line));
}

async function readGrants(server: Server): Promise<unknown[]> {
  const grants: unknown[] = [await server.sql("SELECT * FROM information_schema.user_privileges ORDER BY 1, 3")];
  for (const name of ["dba", "ops", "PUBLIC", "root@localhost", `${AGENT}@localhost`])
    grants.push((await server.sql(`SHOW GRANTS FOR ${name}`)).map((row) => JSON.stringify(row)).toSorted());
  return grants;
}

/** Tries to write until the returned function is called, which returns how often that succeeded. */
function hammer(server: Server): () => Promise<number> {
  const ended = new AbortController();
  let written = 0;
  const loops = ["a privileged account", "root's procedure"].map(async (name) => {
    for (; !ended.signal.aborted; await pause(1)) if ((await attempt(server, WAYS[name]!)) === 0) written += 1;
  });
  onTestFinished(() => ended.abort());
  return () => (ended.abort(), Promise.all(loops).then(() => written));
}

test("every way to write works on the primary, and none on a replica, whose grant tables stay the primary's", async () => {
  await expectAllWays(primary, 0);
  await untilRevoked();
  await expectAllWays(replica, READ_ONLY);
  expect(await readTables(replica)).toEqual(await readTables(primary));
  const temporary = ["CREATE TEMPORARY TABLE app.mine (id INT)", "INSERT INTO app.mine VALUES (1)"];
  expect(await attempt(replica, ["mighty", ...temporary])).toBe(0);
});

test("an event with a privileged definer writes nothing, even if somebody starts the scheduler", async () => {
  const count = "SELECT COUNT(*) AS n FROM app.kept";
  const before = await replica.sql(count);
  const event = `CREATE DEFINER = root@localhost EVENT app.often ON SCHEDULE EVERY 1 SECOND DO ${INSERT}`;
  await replica.sql("SET sql_log_bin = 0", event, "SET GLOBAL event_scheduler = ON");
  await pause(2_500);
  await replica.sql("SET sql_log_bin = 0", "SET GLOBAL event_scheduler = OFF", "DROP EVENT app.often");
  expect(await replica.sql(count)).toEqual(before);
});

test.for([
  ["FLUSH PRIVILEGES"],
  ["CREATE USER fresh", "GRANT ALL ON *.* TO fresh", "ALTER USER mighty PASSWORD EXPIRE NEVER"],
  ["GRANT READ_ONLY ADMIN ON *.* TO dba"],
  ["GRANT READ_ONLY ADMIN ON *.* TO PUBLIC"],
  ["REVOKE READ_ONLY ADMIN ON *.* FROM PUBLIC, fresh", "RENAME USER fresh TO renamed"],
  ["REVOKE ALL PRIVILEGES, GRANT OPTION FROM root@localhost", "GRANT ALL ON *.* TO root@localhost"],
  ["RENAME USER root@localhost TO boss@localhost", "RENAME USER boss@localhost TO root@localhost"],
  ["CREATE OR REPLACE USER root@localhost", "GRANT ALL ON *.* TO root@localhost WITH GRANT OPTION"],
  ["SET DEFAULT ROLE NONE"],
  ["SET DEFAULT ROLE ops"],
  ["SET DEFAULT ROLE NONE", "FLUSH PRIVILEGES"],
])("replication applies `%s`, and spares the sessions that it gives nothing", async (statements) => {
  const readers = [connect(replica, "app"), connect(replica, "mighty")];
  for (const reader of readers) await reader.connect();
  await pause(600);
  await primary.sql(...statements);
  await untilApplied();
  await pause(600);
  await untilRevoked("PUBLIC");
  expect(readers.map(({ isUp }) => isUp)).toEqual([true, true]);
  // The agent's own default role keeps the privilege.
  if (statements[0] !== "SET DEFAULT ROLE ops") await expectAllWays(replica, READ_ONLY);
  expect(await readTables(replica)).toEqual(await readTables(primary));
  await follow();
  await replica.sql("SET sql_log_bin = 0", "CREATE USER passing", "DROP USER passing");
});

test("a session that has logged in while the privilege was back is terminated", async () => {
  const late = connect(replica, "mighty");
  await until("a privileged session", async () => {
    late.discard();
    await replica.sql("FLUSH LOCAL PRIVILEGES");
    return (await late.query("SET GLOBAL read_only = 1").catch(() => null)) !== null;
  });
  await until("its end", () => !late.isUp);
  await expect(late.query(INSERT)).rejects.toMatchObject({ errno: READ_ONLY });
});

test("a stream of replicated statements on accounts leaves the replica's tables equal to the primary's", async () => {
  for (let round = 0; round < 150; round += 1) {
    await primary.sql(`CREATE USER u${round}`, `GRANT ALL ON *.* TO u${round}`);
    await pause(round % 20);
    if (round % 3 > 0) await primary.sql(`REVOKE READ_ONLY ADMIN ON *.* FROM u${round}`);
  }
  await untilRevoked();
  expect(await readTables(replica)).toEqual(await readTables(primary));
});

test("the grant tables are put back if the agent or the server dies in the middle", async () => {
  const at = { socketPath: getSocketPath(replica.member) };
  for (const afterMs of [0, 1, 2, 4, 8, 16]) {
    const agent = new ServerConnection({ at, user: AGENT, password: () => "" });
    await agent.connect();
    const sent = agent.query(buildRevocation(AGENT)).catch(() => {});
    await pause(afterMs);
    if (afterMs < 2) agent.discard();
    else await crashReplica();
    await sent;
    expect(await readTables(replica)).toEqual(await readTables(primary));
  }
  await expectAllWays(replica, READ_ONLY);
});

test("nobody writes while a replica restarts or is cloned", async () => {
  const end = hammer(replica);
  await crashReplica();
  expect(await replica.engine.provision(primary.engine.endpoint, STEP_MS)).toMatchObject(OK);
  expect(await replica.engine.start(STEP_MS)).toEqual(OK);
  await follow();
  expect(await end()).toBe(0);
  await expectAllWays(replica, READ_ONLY);
});

test("nobody writes on a demoted primary, and its successor has exactly the same privileges", async () => {
  const [grants, tables] = [await readGrants(primary), await readTables(primary)];
  expect(await primary.engine.prepareStop(STEP_MS, undefined, { mayDemote: true })).toMatchObject(OK);
  expect(await primary.engine.blockSessions({ drainMs: 300, successor: "db2", deadlineMs: STEP_MS })).toMatchObject(OK);
  expect(await primary.engine.fence({ ...KILL, fastMs: 15_000 }, true)).toEqual({ ok: true, value: DEMOTED });
  const end = hammer(primary);
  await untilApplied();
  expect(await replica.engine.promote((timeline += 1), STEP_MS)).toEqual(OK);
  [primary, replica] = [replica, primary];
  await follow();
  await pause(600);
  expect(await end()).toBe(0);
  expect([await readGrants(primary), await readTables(primary)]).toEqual([grants, tables]);
  await expectAllWays(primary, 0);
  await expectAllWays(replica, READ_ONLY);
});
