/** Cancels, ids and last words of kept sessions, on real servers whose commits wait for a replica that never answers. */
import { once } from "node:events";
import { appendFileSync } from "node:fs";
import { connect as connectTo } from "node:net";
import { setTimeout as pause } from "node:timers/promises";
import { type Connection, createConnection, type RowDataPacket } from "mysql2/promise";
import type { Client } from "pg";
import { afterAll, afterEach, beforeAll, beforeEach, describe, expect, onTestFinished, test } from "vitest";
import { int32, message, readCString } from "../../../agent/connector/keep/postgres/messages.ts";
import { Signals } from "../../../agent/connector/keep/postgres/signals.ts";
import { SessionIds } from "../../../agent/connector/keep/session-ids.ts";
import { getSocketPath } from "../../../agent/engine/binlog/options.ts";
import { POSTGRES } from "../../support/harness/database.ts";
import { AGENT, CLIENT, MARIADB, optionFilePath } from "../../support/harness/mariadb.ts";
import { MYSQL } from "../../support/harness/mysql.ts";
import type { RealMember } from "../../support/harness/postgres.ts";
import { openSession } from "../../support/harness/session.ts";
import { Stage } from "../../support/harness/stage.ts";
import { until } from "../../support/harness/until.ts";
import { Rig, startServer } from "../../tools/moved-sessions/rig.ts";

const PASSWORD = "Wasser-und-Brot";
const passwords = [`*:*:*:shop:${PASSWORD}`];
const MOVED = { kind: "moved" };
const UNKNOWN = expect.stringMatching(/outcome .*is unknown/);

const untilTrue = (what: string, look: () => Promise<unknown>) =>
  until(what, { deadlineMs: 60_000, everyMs: 10 }, async () => Boolean(await look()));
const outcome = (request: Promise<unknown>): Promise<unknown> =>
  request.then(
    () => "success",
    (error: unknown) => error,
  );

describe("PostgreSQL", () => {
  let stage: Stage;
  let server: RealMember;
  let admin: Client;
  let rig: Rig;

  async function connect(port = rig.port): Promise<Client> {
    const session = openSession(port, { user: "shop", password: PASSWORD, database: "postgres" });
    await session.client.connect();
    onTestFinished(() => session.cut("over"));
    return session.client;
  }

  const keyOf = (client: Client) => client as unknown as { processID: number; secretKey: number };

  async function cancelRequest(client: Client): Promise<void> {
    const { processID, secretKey } = keyOf(client);
    const request = Buffer.concat([16, 80_877_102, processID, secretKey >>> 0].map(int32));
    await once(connectTo(rig.port, "127.0.0.1").resume().end(request), "close");
  }

  const untilWaiting = (event: string) =>
    untilTrue(
      event,
      async () => (await admin.query("select from pg_stat_activity where wait_event = $1", [event])).rowCount,
    );

  beforeAll(async () => {
    stage = await Stage.open(() => {}, POSTGRES);
    server = await startServer(stage, POSTGRES, ({ dataDirectory }) =>
      appendFileSync(
        `${dataDirectory}/postgresql.conf`,
        "synchronous_standby_names = 'silent'\nmax_prepared_transactions = 2\n",
      ),
    );
    admin = openSession(server.port).client;
    await admin.connect();
    await admin.query(`set synchronous_commit = local; create role shop login password '${PASSWORD}';
      create table t (n int); grant all on t to shop;
      create procedure stepwise() language plpgsql as $$ begin insert into t values (1); commit; end $$;
      create function stubborn() returns int language plpgsql as
        $$ begin perform pg_sleep(600); return 0; exception when query_canceled then return 1; end $$`);
  }, 180_000);
  afterAll(async () => {
    await admin.end();
    const left = await stage.end();
    if (left.length > 0) throw new Error(`left behind: ${left.join(", ")}`);
  });
  beforeEach(async () => void (rig = await Rig.start({ database: POSTGRES, server, passwords })));
  afterEach(async () => {
    await rig.close();
    await admin.query("select pg_terminate_backend(pid) from pg_stat_activity where usename = 'shop'");
    await untilTrue(
      "no session",
      async () => !(await admin.query("select from pg_stat_activity where usename = 'shop'")).rowCount,
    );
  });

  const OF_WAITING = "(pid) from pg_stat_activity where wait_event = 'SyncRep'";
  const WAYS: Record<string, (victim: Client) => Promise<unknown>> = {
    "a cancel request": cancelRequest,
    "a parameter": async (victim) =>
      (await connect()).query("select pg_cancel_backend($1);", [keyOf(victim).processID]),
    "a literal": async (victim) => (await connect()).query(`select pg_cancel_backend(${keyOf(victim).processID})`),
    "an expression": async () => (await connect()).query(`select pg_cancel_backend${OF_WAITING}`),
    "a direct cancel": () => admin.query(`select pg_cancel_backend${OF_WAITING}`),
    "a direct termination": () => admin.query(`select pg_terminate_backend${OF_WAITING}`),
  };
  const [INSERT, BOUND, QUIET] = [
    "insert into t values (1)",
    "insert into t values ($1)",
    "set client_min_messages = error",
  ];

  test("on a direct connection, a commit that is cancelled while it waits for a replica reports success", async () => {
    const written = outcome((await connect(server.port)).query(INSERT));
    await untilWaiting("SyncRep");
    await admin.query(`select pg_cancel_backend${OF_WAITING}`);
    expect(await written).toBe("success");
  });

  // Spec: COMMIT-1
  test.each([
    ["a direct cancel", "", INSERT],
    ["a direct cancel", "", BOUND],
    ["a direct cancel", "", "call stepwise()"],
    ["a direct cancel", `begin; ${INSERT}`, "prepare transaction 'one'"],
    ["a direct termination", "", BOUND],
    ["a cancel request", `begin; ${INSERT}`, "commit"],
    ["a cancel request", QUIET, BOUND],
    ["a cancel request", QUIET, "call stepwise()"],
    ["a cancel request", `begin; set local client_min_messages = error; ${INSERT}`, "commit"],
    ["a cancel request", `${QUIET}; begin; ${INSERT}`, "commit and chain"],
    ["a cancel request", `${QUIET}; begin; ${INSERT}`, "commit; select 1 / 0"],
    ["a parameter", QUIET, INSERT],
    ["a literal", QUIET, INSERT],
    ["an expression", QUIET, INSERT],
  ])(
    "a commit whose wait for a replica is interrupted (by %s) does not report success: %s, %s",
    async (way, before, sql) => {
      const victim = await connect();
      await victim.query(before);
      expect(await (before.includes("begin") ? MOVED : rig.move())).toEqual(MOVED);
      const written = outcome(victim.query(sql, sql === BOUND ? [1] : []));
      await untilWaiting("SyncRep");
      await WAYS[way]?.(victim);
      expect(await written).toMatchObject({ code: "08007", severity: "FATAL", hint: UNKNOWN });
      await expect(victim.query("select 1")).rejects.toThrow(/not queryable|terminated/);
    },
  );

  // Spec: COMMIT-1, SIGNAL-1
  test.each(["a cancel request", "a parameter", "a literal"])(
    "an ordinary statement can be cancelled (by %s), also after the connector has moved its session",
    async (way) => {
      const victim = await connect();
      await victim.query(QUIET);
      expect(await rig.move()).toEqual(MOVED);
      const sleeping = outcome(victim.query("begin; commit; select pg_sleep(600)"));
      await untilWaiting("PgSleep");
      await WAYS[way]?.(victim);
      expect(await sleeping).toMatchObject({ code: "57014" });
      // This one finds the session idle.
      await WAYS[way]?.(victim);
      expect((await victim.query("select 1 as n")).rows).toEqual([{ n: 1 }]);
    },
  );

  test("a statement that ignores a cancel request and succeeds returns its result through the connector", async () => {
    const victim = await connect();
    const answer = victim.query("select stubborn() + $1 as n", [1]);
    await untilWaiting("PgSleep");
    await cancelRequest(victim);
    expect((await answer).rows).toEqual([{ n: 2 }]);
    expect((await victim.query("select from pg_prepared_statements")).rowCount).toBe(0);
    expect(await rig.move()).toEqual(MOVED);
  });

  // Spec: SIGNAL-1
  test("a prepared pg_cancel_backend with a session's original pid works after the session has moved; string literals are not rewritten", async () => {
    const [victim, killer] = [await connect(), await connect()];
    const text = `select pg_cancel_backend(${keyOf(victim).processID})`;
    for (let moves = 0; moves < 3; moves += 1) {
      const sleeping = outcome(victim.query("select pg_sleep(600)"));
      await untilWaiting("PgSleep");
      expect((await killer.query({ name: "cancel", text })).rows).toEqual([{ pg_cancel_backend: true }]);
      expect(await sleeping).toMatchObject({ code: "57014" });
      // The driver reports the error before the server is ready again.
      await victim.query("select");
      expect(await rig.move()).toEqual(MOVED);
    }
    expect((await killer.query(`select '${text}' as a, $$${text}$$ as b`)).rows).toEqual([{ a: text, b: text }]);
    const ended = once(victim, "error");
    await killer.query("select pg_terminate_backend($1::int)", [keyOf(victim).processID]);
    expect(await ended).toMatchObject([{ code: "57P01", routine: "ProcessInterrupts" }]);
  });

  // Spec: SIGNAL-1
  test("pg_terminate_backend with a moved session's old pid is refused as ambiguous if a direct session now has that pid", async () => {
    // Two processes of one host never have the same pid, so the move is made up.
    const [direct, moved] = [await connect(server.port), await connect(server.port)];
    const [ids, shownId] = [new SessionIds(), keyOf(direct).processID];
    const seat = ids.add({ shownId, user: "shop", isReader: false, at: { member: "db1", id: shownId } });
    ids.move(seat, { member: "db2", id: keyOf(moved).processID });
    const led = new Signals(ids, seat).query(message("Q", `select pg_terminate_backend(${shownId})\0`), 0);
    await expect(admin.query(led ? readCString(led, 5) : "")).rejects.toThrow(/may mean two sessions/);
    for (const client of [direct, moved]) expect((await client.query("select")).rowCount).toBe(1);
  });

  // Spec: DOOR-8
  test.each([
    ["a failover", () => Promise.resolve(rig.failOver())],
    ["the connector's end", () => rig.close()],
  ])(
    "after %s, an idle session gets an error, and a waiting commit is reported as having an unknown outcome",
    async (_title, end) => {
      const [idle, writer] = [await connect(), await connect()];
      const [told, written] = [once(idle, "error"), outcome(writer.query(INSERT))];
      await untilWaiting("SyncRep");
      await end();
      expect(await told).toMatchObject([{ code: "57P01", hint: expect.stringContaining("was not executed") }]);
      expect(await written).toMatchObject({ code: "57P01", hint: UNKNOWN });
    },
  );

  // Spec: DOOR-8
  test("an idle session gets an error when its backend is killed without a message", async () => {
    const idle = await connect();
    const told = once(idle, "error");
    const restarted = once(admin, "error");
    process.kill(keyOf(idle).processID, "SIGKILL");
    expect(await told).toMatchObject([{ code: "57P01" }]);
    await restarted;
    await untilTrue(
      "the restart",
      async () => (await outcome((admin = openSession(server.port).client).connect())) === "success",
    );
  });
});

describe.each([MARIADB, MYSQL])("$title", (database) => {
  const isMysql = database === MYSQL;
  const [ON_MYSQL, ON_MARIADB] = isMysql ? [["MySQL"], []] : [[], ["MariaDB"]];
  const ENABLED = `rpl_semi_sync_${isMysql ? "source" : "master"}_enabled`;
  const [INSERT, SLEEP] = ["insert into t values (1)", "select n from one where sleep(600)"];
  let stage: Stage;
  let server: RealMember;
  let admin: Connection;
  let rig: Rig;

  async function start(): Promise<[RealMember, Connection]> {
    const settings = isMysql ? "performance-schema = 1\n" : "";
    const member = await startServer(stage, database, (it) => appendFileSync(optionFilePath(it), settings));
    const own = await createConnection({ socketPath: getSocketPath(member), user: AGENT, multipleStatements: true });
    await own.query(`create user shop identified by '${PASSWORD}'; grant all on ${CLIENT}.* to shop; use ${CLIENT};
      create table t (n int); create view one as select 1 as n union all select 2;
      create function noted() returns int deterministic begin ${INSERT}; return 1; end`);
    return [member, own];
  }

  async function connect(port = rig.port): Promise<Connection> {
    const login = { user: "shop", password: PASSWORD, database: CLIENT, connectTimeout: 60_000 };
    const client = await createConnection({ host: "127.0.0.1", port, multipleStatements: true, ...login });
    onTestFinished(() => client.destroy());
    return client.on("error", () => {});
  }

  const rows = async (client: Connection, sql: string) => (await client.query<RowDataPacket[]>(sql))[0];
  const inState = (state: string) => `select * from information_schema.processlist where state like '${state}%'`;
  const untilState = (state: string) => untilTrue(state, async () => (await rows(admin, inState(state))).length);
  const WAITING = "Waiting for semi-sync";

  beforeAll(async () => {
    stage = await Stage.open(() => {}, database);
    [server, admin] = await start();
    if (isMysql)
      await admin.query(`grant select on performance_schema.user_variables_by_thread to shop;
        install plugin rpl_semi_sync_source soname 'semisync_source.so'`);
    await admin.query(`set global ${ENABLED.replace("enabled", "timeout")} = 100000000`);
  }, 180_000);
  afterAll(async () => {
    admin.destroy();
    const left = await stage.end();
    if (left.length > 0) throw new Error(`left behind: ${left.join(", ")}`);
  });
  beforeEach(async () => {
    await admin.query(`set global ${ENABLED} = 1`);
    rig = await Rig.start({ database, server, passwords });
  });
  afterEach(async () => {
    await rig.close();
    await admin.query(`set global ${ENABLED} = 0`);
    const OF_SHOP = "select id from information_schema.processlist where user = 'shop'";
    for (const { id } of await rows(admin, OF_SHOP)) await outcome(admin.query(`kill ${Number(id)}`));
    await untilTrue("no session", async () => (await rows(admin, OF_SHOP)).length === 0);
  });

  const WAYS: Record<string, (killer: Connection, victim: Connection) => Promise<unknown>> = {
    "a number": (killer, { threadId }) => killer.query(`/* trace */ KILL QUERY ${threadId};`),
    "a parameter": (killer, { threadId }) => killer.execute("kill query ?", [threadId]),
    "one of two statements": (killer, { threadId }) => killer.query(`do ';'; kill query ${threadId}`),
    "the query's id": async (killer) =>
      killer.query(`kill query id ${(await rows(admin, inState(WAITING)))[0]?.["QUERY_ID"]}`),
    "the account": (killer) => killer.query("kill query user shop").catch(() => {}),
  };

  // Spec: COMMIT-1, SIGNAL-1
  test.each(["a number", "a parameter", "one of two statements"])(
    "an ordinary statement can be cancelled by KILL QUERY (given as %s), also after the connector has moved its session",
    async (way) => {
      const [victim, killer] = [await connect(), await connect()];
      expect(await rig.move()).toEqual(MOVED);
      const sleeping = outcome(victim.query(SLEEP));
      await untilState("User sleep");
      await WAYS[way]?.(killer, victim);
      expect(await sleeping).toMatchObject({ errno: 1_317 });
      // This one finds the session idle.
      await WAYS[way]?.(killer, victim);
      expect(await outcome(victim.query("set @n = 1"))).toBe("success");
    },
  );

  // Spec: DOOR-8
  test("an idle session gets a shutdown error in a failover; a waiting commit, like a session ended by KILL, only loses its connection", async () => {
    const [killed, idle, writer] = [await connect(), await connect(), await connect()];
    const told = [killed, idle].map((client) => once(client, "error"));
    await admin.query(`kill ${killed.threadId}`);
    expect(await told[0]).toMatchObject([{ code: "PROTOCOL_CONNECTION_LOST" }]);
    const written = outcome(writer.query(INSERT));
    await untilState(WAITING);
    rig.failOver();
    expect(await told[1]).toMatchObject([{ code: 1_053 }]);
    expect(await written).toMatchObject({ code: "PROTOCOL_CONNECTION_LOST" });
  });

  // Spec: COMMIT-1
  test.each(ON_MYSQL)("on %s, KILL QUERY does not make a commit that waits for a replica report success", async () => {
    const [victim, killer] = [await connect(), await connect()];
    const written = outcome(victim.query(INSERT));
    await untilState(WAITING);
    await WAYS["a number"]?.(killer, victim);
    await killer.query(`kill ${victim.threadId}`);
    expect(await written).toMatchObject({ code: "PROTOCOL_CONNECTION_LOST" });
  });

  describe.each(ON_MARIADB)("behaviour specific to %s", () => {
    test("on a direct connection, a commit that waits for a replica reports success after KILL QUERY", async () => {
      const victim = await connect(server.port);
      const written = outcome(victim.query(INSERT));
      await untilState(WAITING);
      await admin.query(`kill query ${victim.threadId}`);
      expect(await written).toBe("success");
    });

    // Spec: COMMIT-3
    test.each([
      ["a number", "do 1", INSERT],
      ["a number", `begin; ${INSERT}`, "commit"],
      ["a number", `begin; ${INSERT}`, "begin"],
      ["a number", "do 1", `${INSERT} returning n`],
      ["a number", "do 1", `${INSERT}; select 1`],
      ["a number", "do 1", "select noted()"],
      ["a parameter", "do 1", INSERT],
      ["one of two statements", "do 1", INSERT],
      ["the query's id", "do 1", INSERT],
      ["the account", "do 1", INSERT],
    ])("a commit goes on waiting for a replica after KILL QUERY (given as %s): %s, %s", async (way, before, sql) => {
      const [victim, killer] = [await connect(), await connect()];
      expect(await rig.move()).toEqual(MOVED);
      await victim.query(before);
      const written = outcome(way === "a parameter" ? victim.execute(sql) : victim.query(sql));
      await untilState(WAITING);
      await WAYS[way]?.(killer, victim);
      expect(await Promise.race([written, pause(200, "no response")])).toBe("no response");
      expect(await rows(admin, inState(WAITING))).toMatchObject([{ COMMAND: "Killed" }]);
    });

    test("without semi-synchronous replication, a statement that succeeds despite KILL QUERY is reported to the client as successful", async () => {
      await admin.query(`set global ${ENABLED} = 0`);
      const [victim, killer] = [await connect(), await connect()];
      const slept = outcome(victim.query("do sleep(600)"));
      await untilState("User sleep");
      await WAYS["a number"]?.(killer, victim);
      expect(await slept).toBe("success");
    });

    // Spec: SIGNAL-1
    test(
      "KILL with a moved session's old id is refused as ambiguous if another session has that id now",
      { timeout: 180_000 },
      async () => {
        const [next, own] = await start();
        own.destroy();
        const target = { ...server };
        await rig.close();
        rig = await Rig.start({ database, server: target, passwords });
        // The first server has counted further by now.
        for (let count = 0; count < 10; count += 1) (await connect(server.port)).destroy();
        const [moved, killer] = [await connect(), await connect()];
        const moving = rig.move();
        target.port = next.port;
        expect(await moving).toEqual(MOVED);
        let direct = await connect(next.port);
        while (direct.threadId < moved.threadId) {
          direct.destroy();
          direct = await connect(next.port);
        }
        await expect(killer.query(`kill ${moved.threadId}`)).rejects.toThrow(/may mean two sessions/);
        for (const client of [moved, direct]) await client.ping();
        const ended = once(direct, "error");
        await killer.query(`kill ${moved.threadId} + 0`);
        await ended;
        await moved.ping();
      },
    );
  });
});
