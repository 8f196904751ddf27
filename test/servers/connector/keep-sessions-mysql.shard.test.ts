/** `keep_sessions` on real dataservices of MariaDB and MySQL, with mysql2 as it is. */
import { chmodSync, readFileSync } from "node:fs";
import { join } from "node:path";
import { Readable } from "node:stream";
import { type Connection, type RowDataPacket } from "mysql2/promise";
import { afterAll, beforeAll, describe, expect, test } from "vitest";
import { ROUTER } from "../../support/harness/cluster.ts";
import { MARIADB } from "../../support/harness/mariadb.ts";
import { MYSQL } from "../../support/harness/mysql.ts";
import { Stage } from "../../support/harness/stage.ts";
import { until } from "../../support/harness/until.ts";
import { untilForecast } from "./forecast.ts";
import { type Keeping, PASSWORD, startKeeping } from "./keeping-mysql.ts";

const WAIT = { deadlineMs: 60_000, everyMs: 20 };

async function row(client: Connection, sql: string): Promise<unknown[]> {
  const [rows] = await client.query<RowDataPacket[][]>({ sql, rowsAsArray: true });
  return rows[0] ?? [];
}

describe.each([MARIADB, MYSQL])("$title", (database) => {
  const isMysql = database === MYSQL;
  let stage: Stage;
  let keeping: Keeping;
  const log = (): string => readFileSync(join(keeping.cluster.host(ROUTER).plan.directory, "agent.log"), "utf8");
  const failures = (): string =>
    log()
      .match(/.*was not kept.*/g)
      ?.join("\n") ?? "";

  beforeAll(async () => {
    stage = await Stage.open(() => {}, database);
    keeping = await startKeeping(stage);
  }, 180_000);

  afterAll(async () => {
    const left = await stage.end();
    if (left.length > 0) throw new Error(`left behind: ${left.join(", ")}`);
  });

  // Spec: KEEP-1, KEEP-2
  test("a session that the connector moves in a switch keeps its database, variables, role, prepared statements and id", async () => {
    const { connect, switchOver } = keeping;
    const client = await connect({ supportBigNumbers: true, multipleStatements: true });
    await client.query("set role clerk");
    await client.query("use other");
    await client.query("create table orders (n int primary key auto_increment)");
    await client.query("insert into orders values (null); lock tables orders write; unlock tables");
    await client.query("set names utf8mb4 collate utf8mb4_bin, time_zone = '+09:00', sql_mode = 'ANSI_QUOTES'");
    await client.query("set sql_select_limit = 1, wait_timeout = 777, timestamp = 1000000, autocommit = 0");
    await client.query(
      "set @t = 'Müller''s', @l = _latin1 x'e4', @b = x'00ff', @i = -1, @u = ~0, @d = 1.50, @f = 1e0/3",
    );
    // The first of the next server's ids is not this statement's.
    await (await client.prepare("select 1")).close();
    const statement = await client.prepare("select concat(?, '!') as said");
    await statement.execute(["before"]);
    const state = `select database(), current_role(), last_insert_id(), now(), @@collation_connection, @@sql_mode,
      @@sql_select_limit, @@wait_timeout, @@autocommit, @t, @l, collation(@l), @b, @i, @u, @d, @f`;
    const [before, port] = [await row(client, state), await row(client, "select @@port")];

    expect(await switchOver()).toContain("CONNECTORS MOVED 1 SESSION");
    expect(await row(client, "select @@port")).not.toEqual(port);
    expect(await row(client, state)).toEqual(before);
    expect((await statement.execute(["after"]))[0]).toEqual([{ said: "after!" }]);

    const long = "x".repeat(17_000_000);
    expect((await row(client, `select '${long}' as text`))[0] === long).toBe(true);
    // In so many packets that their numbers begin again.
    const lines = Array.from({ length: 300 }, (_, n) => Buffer.from(`${n + 2}\n`));
    await client.query({
      sql: "load data local infile 'n' into table orders",
      infileStreamFactory: () => Readable.from(lines),
    });
    expect(await row(client, "select count(*) from orders")).toEqual([301]);
    await client.query("commit");

    const killer = await connect();
    const sleeping = row(client, "select sleep(600)").catch(() => [1]);
    await until("the statement", WAIT, async () => {
      const [count] = await row(
        killer,
        "select count(*) from information_schema.processlist where info = 'select sleep(600)'",
      );
      return Boolean(count);
    });
    await killer.query(`kill query ${client.threadId}`);
    expect(await sleeping).toEqual([1]);
    await client.changeUser({ user: "shop", password: PASSWORD, database: "app" });
    expect(await row(client, "select @t")).toEqual([null]);
    await Promise.all([client.end(), killer.end()]);
  });

  // Spec: KEEP-1
  test("moved sessions keep their variables and FOUND_ROWS(), and a session that would lose its warnings is cut", async () => {
    const timeouts = [700, 700, 700, 701];
    const clients = await Promise.all(timeouts.map(() => keeping.connect()));
    for (const [n, client] of clients.entries())
      await client.query(`set wait_timeout = ${timeouts[n]}, last_insert_id = ${n}`);
    const rows = (sql: string) => Promise.all(clients.map((client) => row(client, sql)));
    await rows("select 1 union select 2 union select 3");
    const warned = await keeping.connect();
    await warned.query("select cast('x' as signed)");
    await keeping.switchOver();
    expect(await rows("select found_rows()")).toEqual(timeouts.map(() => [3]));
    await expect(warned.query("show warnings")).rejects.toThrow(/may depend on the warnings/);
    expect(await rows("select @@wait_timeout, last_insert_id()")).toEqual(timeouts.map((timeout, n) => [timeout, n]));
    expect(await rows("show session status like 'Com_show_variables'")).toContainEqual(["Com_show_variables", "0"]);
    await Promise.all(clients.map((client) => client.end()));
  });

  // Spec: KEEP-3
  test("a switch cuts the sessions that the connector cannot move to the new primary, and prints their count for each reason", async () => {
    const { connect, switchOver } = keeping;
    await expect(connect({ password: "wrong", allowPublicKeyRetrieval: true })).rejects.toMatchObject({ errno: 1_045 });
    const plain = await connect();
    await plain.query("create table things (n int primary key)");
    const cut = [
      await connect({ user: "stranger", allowPublicKeyRetrieval: true }),
      await connect({ user: "stranger", compress: true }),
      await connect({ user: "legacy", allowPublicKeyRetrieval: true }),
      ...(isMysql ? [await connect({ ssl: { rejectUnauthorized: false } })] : []),
    ];
    for (const sql of [
      "create temporary table mine (n int)",
      "select get_lock('mine', 0)",
      "lock tables things read",
      "handler things open",
      "begin",
      "set transaction isolation level serializable",
      "prepare once from 'select 1'",
    ]) {
      cut.push(await connect());
      await cut.at(-1)?.query(sql);
    }

    const passwordFile = join(stage.tempdir, "passwords");
    chmodSync(passwordFile, 0o640);
    await untilForecast(keeping.cluster, (told) => (told["no-password"] ?? 0) > 1);
    chmodSync(passwordFile, 0o600);
    const forecast = await untilForecast(keeping.cluster, (told) => told["no-password"] === 1);

    const transcript = await switchOver();
    const counts = [...transcript.matchAll(/CUT: (\d+) \(([a-z-]+)/g)].map(([, n, why]) => [why, Number(n)]);
    expect(Object.fromEntries(counts)).toEqual({
      ...(isMysql && { "client-tls": 1 }),
      "no-password": 1,
      "not-supported": 2,
      "temporary-objects": 1,
      locks: 2,
      cursors: 1,
      busy: 2,
      failed: 1,
    });
    for (const [reason, count] of Object.entries(forecast))
      expect(Object.fromEntries(counts)[reason]).toBeGreaterThanOrEqual(count);
    for (const client of cut)
      await expect(client.query("select 1")).rejects.toThrow(/closed|lost|cannot keep|ECONNRESET/i);
    expect(await row(plain, "select count(*) from things")).toEqual([0]);
    expect(failures()).toContain("1045");
    expect(log()).not.toMatch(/Wasser|outdated/);
    await plain.end();
  });
});
