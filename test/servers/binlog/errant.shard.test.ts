/**
 * What a replica or a former primary of MariaDB and MySQL has and its primary lacks, the scheduled events of a new primary, and MySQL's
 * encrypted binary log. The cases share two servers, and each says which of them is the primary afterwards.
 */
import { existsSync, readdirSync } from "node:fs";
import { dirname } from "node:path";
import { createConnection } from "mysql2/promise";
import { afterAll, beforeAll, describe, expect, test } from "vitest";
import { withoutStatements } from "#shared/domain/errant.ts";
import { coversPosition } from "#shared/domain/position.ts";
import { getSocketPath } from "../../../agent/engine/binlog/options.ts";
import { readMetadata, updateMetadata } from "../../../agent/engine/binlog/server/metadata.ts";
import { BEFORE_BOOTSTRAP } from "../../../agent/engine/conditions.ts";
import { type EngineOutcome, type Observation, UNWATCHED_COPY } from "../../../agent/engine/engine.ts";
import { giveKeyring, withKeyring } from "../../support/harness/keyring.ts";
import { AGENT } from "../../support/harness/mariadb.ts";
import { until } from "../../support/harness/until.ts";
import {
  follow,
  KILL,
  makePair,
  OK,
  open,
  type Pair,
  type Server,
  sharePair,
  STEP_MS,
  untilLevel,
  untilSeen,
} from "./pair.ts";
import type { Errant } from "#shared/domain/messages.ts";

const SLOW_STOP = { fastMs: 120_000, killMs: 120_000, deadlineMs: 150_000 };
const FORK = { timeline: 1, lsn: "0/0" };

/** What the agent of a diverged member reports, once it has found so many. */
function untilErrant(server: Server, primary: Server, count: number): Promise<Errant> {
  return until(`${count} errant transactions`, { deadlineMs: STEP_MS }, async () => {
    const { health } = await server.engine.observe({ mayRestart: false, divergedFrom: primary.engine.endpoint });
    return health.errant?.count === count ? health.errant : null;
  });
}

function recover(server: Server, primary: Server): Promise<EngineOutcome> {
  return server.engine.rebuild(primary.engine.endpoint, FORK, STEP_MS, { ...UNWATCHED_COPY, mayRepair: true });
}

async function rejoin(server: Server, primary: Server): Promise<void> {
  expect(await server.engine.start(STEP_MS)).toEqual(OK);
  await follow(server, primary);
}

async function valueOn(server: Server, query: string): Promise<string> {
  return String(Object.values((await server.sql(query))[0] ?? {})[0]);
}

describe.each(["mariadb", "mysql"] as const)("%s", (kind) => {
  let pair: Pair;
  let db1: Server;
  let db2: Server;

  beforeAll(async () => {
    pair = await makePair(kind, kind === "mysql" ? withKeyring : undefined);
    ({ db1, db2 } = pair);
    if (kind === "mysql") for (const server of [db1, db2]) giveKeyring(server.member, dirname(server.home));
    await open(pair);
    await db1.sql("CREATE TABLE app.kept (id INT PRIMARY KEY, said TEXT)", "CREATE TABLE app.runs (name VARCHAR(9))");
    await untilLevel(db2, db1);
  });

  afterAll(() => pair.remove());

  function asAdministrator(server: Server, ...statements: string[]): Promise<unknown> {
    if (kind === "mariadb") return server.sql(...statements);
    return server.sql("SET GLOBAL super_read_only = 0", ...statements, "SET GLOBAL super_read_only = 1");
  }

  // Spec: RECOVER-1
  test("a replica whose errant transactions changed no data is recovered without a clone", async () => {
    await asAdministrator(
      db2,
      "FLUSH STATUS",
      "FLUSH BINARY LOGS",
      "ANALYZE TABLE app.kept",
      "OPTIMIZE TABLE app.kept",
    );
    await db1.sql("INSERT INTO app.kept VALUES (1, 'meanwhile')");
    const { listed, ...errant } = await untilErrant(db2, db1, 3);
    expect(errant).toMatchObject({ unread: 0, isHarmless: true });
    const statements = listed.map(({ statement }) => statement);
    expect(statements).toEqual(["FLUSH STATUS", "ANALYZE TABLE app.kept", "OPTIMIZE TABLE app.kept"]);

    const outcome = await recover(db2, db1);
    expect(outcome).toMatchObject({ ok: true, detail: expect.stringContaining("without a copy") as string });
    expect(withoutStatements(outcome.detail ?? "")).toMatch(/no data was changed by its 3 errant transactions$/);
    expect(readdirSync(db2.home).filter((name) => name.startsWith("data."))).toEqual([]);
    expect(readdirSync(/kept in (\S+)$/.exec(outcome.detail ?? "")?.[1] ?? "")).toHaveLength(2);
    await db1.sql("INSERT INTO app.kept VALUES (2, 'afterwards')");
    await follow(db2, db1);
    expect(await valueOn(db2, "SELECT GROUP_CONCAT(id ORDER BY id) FROM app.kept")).toBe("1,2");
  });

  // Spec: RECOVER-1
  test("a crashed primary's lost transactions are saved and listed without row values, and its scheduled events run on the new primary", async () => {
    const inUtc = `CONVERT_TZ(last_altered, ${kind === "mysql" ? "@@time_zone" : "time_zone"}, '+00:00')`;
    const every = "ON SCHEDULE EVERY 1 SECOND";
    const run = (name: string) =>
      `DO INSERT INTO app.runs SELECT '${name}' FROM DUAL WHERE @@port = ${db2.member.port}`;
    await db1.sql(
      "SET GLOBAL event_scheduler = ON",
      "SET NAMES latin1, SESSION sql_mode = 'ANSI_QUOTES', SESSION time_zone = '+05:00'",
      `CREATE DEFINER = root@localhost EVENT app.enabled ${every} ${run("enabled")}`,
      `CREATE EVENT app.disabled ${every} DISABLE ${run("disabled")}`,
      `CREATE EVENT app.changed ${every} ${run("changed")}`,
    );
    const getDesired = () => ({ ...BEFORE_BOOTSTRAP, role: "primary" as const, isMaintenance: true });
    await until("the events are recorded", async () => {
      await db1.engine.observe({ mayRestart: false, getDesired });
      return (await valueOn(db1, "SELECT COUNT(*) FROM interrex.events").catch(String)) === "3";
    });
    // It answers after any look at the events that has begun, so the next change is not recorded.
    await db1.engine.observe();
    await db1.sql("ALTER EVENT app.changed DISABLE");
    const definitions = `SELECT GROUP_CONCAT(definer, sql_mode, time_zone, character_set_client, collation_connection ORDER BY event_name)
      FROM information_schema.events`;
    const defined = await valueOn(db1, definitions);
    await untilLevel(db2, db1);
    expect(await db2.engine.freeze(STEP_MS)).toEqual(OK);
    await db1.sql(
      "FLUSH STATUS",
      "INSERT INTO app.kept VALUES (3, 'secret')",
      "CREATE USER eve IDENTIFIED BY 'secret'",
    );
    expect(await db1.engine.fence(KILL)).toEqual(OK);
    expect(await db2.engine.promote(3, STEP_MS)).toEqual(OK);

    await until("an event runs", async () => (await valueOn(db2, "SELECT COUNT(*) FROM app.runs")) !== "0");
    const states = await db2.sql("SELECT status AS status FROM information_schema.events ORDER BY event_name");
    expect(states.map(({ status }) => status)).toEqual([
      expect.stringContaining("SIDE_DISABLED"),
      "DISABLED",
      "ENABLED",
    ]);
    expect(await valueOn(db2, definitions)).toBe(defined);
    // The next primary would know what this one has restored.
    const recorded = `SELECT GROUP_CONCAT(name ORDER BY name) FROM interrex.events r JOIN information_schema.events e
      ON CAST(e.event_name AS BINARY) = CAST(r.name AS BINARY) AND CAST(r.altered AS DATETIME) = ${inUtc}`;
    expect(await valueOn(db2, recorded)).toBe("disabled,enabled");
    expect((await db2.engine.observe()).health.troubles).toContainEqual({
      code: "events-disabled",
      detail: "app.changed",
    });
    await db2.sql("DROP EVENT app.changed", "ALTER EVENT app.enabled DO SET @nothing = 1");

    const errant = await untilErrant(db1, db2, 3);
    expect(errant).toMatchObject({ unread: 0, isHarmless: false });
    expect(errant.listed.map(({ statement }) => statement)).toEqual([
      "INSERT app.kept",
      expect.stringMatching(/^CREATE USER (?:eve )?\.\.\.$/),
      "FLUSH STATUS",
    ]);
    expect(await db1.engine.start(STEP_MS)).toEqual(OK);
    expect(await valueOn(db1, "SELECT @@event_scheduler")).toBe("OFF");
    const { ok, detail = "" } = await recover(db1, db2);
    expect([ok, detail]).toEqual([true, expect.stringContaining(`${errant.listed[0]?.gtid} (INSERT app.kept)`)]);
    expect(withoutStatements(detail)).toMatch(/It had 3 errant transactions$/);
    expect(detail).toMatch(/ were written (at|from) 2\d{3}-.* UTC/);
    const [, file = ""] = /binlog -v \S+ (\S+\.diverged-\S+)`$/.exec(detail) ?? [];
    expect([existsSync(file), detail.includes("secret")]).toEqual([true, false]);
    await rejoin(db1, db2);
    expect(await valueOn(db1, "SELECT GROUP_CONCAT(DISTINCT name) FROM app.runs")).toBe("enabled");
    expect(await valueOn(db1, "SELECT @@event_scheduler")).toBe("OFF");
  });

  // Spec: SWITCH-4
  test("a scheduled event created just before a switch is enabled on the new primary, also with an encrypted binary log", async () => {
    if (kind === "mysql") for (const server of [db1, db2]) await server.sql("SET PERSIST binlog_encryption = ON");
    const lines = (await db2.engine.check()).filter(({ name }) => name === "binlog_encryption");
    expect(lines.map(({ level }) => level)).toEqual(kind === "mysql" ? ["warning"] : []);
    await db2.sql("CREATE EVENT app.late ON SCHEDULE EVERY 1 DAY STARTS NOW() + INTERVAL 1 DAY DO SET @nothing = 1");
    expect(await db2.engine.prepareStop(STEP_MS)).toEqual(OK);
    await untilLevel(db1, db2);
    const { position } = await db2.engine.observe();
    expect(await db2.engine.fence(SLOW_STOP)).toEqual(OK);
    const stopped = await untilSeen(db2, "its end is known", ({ isWhole }) => isWhole);
    expect(stopped).toMatchObject({ position, shutdownLsn: expect.any(String) as string });
    expect(await db1.engine.promote(4, STEP_MS)).toEqual(OK);
    await until("its scheduler runs", async () => (await valueOn(db1, "SELECT @@event_scheduler")) === "ON");
    const states = "SELECT GROUP_CONCAT(status ORDER BY event_name) FROM information_schema.events";
    expect(await valueOn(db1, states)).toBe("DISABLED,ENABLED,ENABLED");
    await rejoin(db2, db1);
    const [replica, primary] = [await db2.engine.observe(), await db1.engine.observe()];
    expect(replica.position && primary.position && coversPosition(primary.position, replica.position)).toBe(true);
  });

  test("errant transactions that are encrypted or purged are not treated as harmless", async () => {
    await db2.sql("FLUSH STATUS");
    if (kind === "mariadb") {
      await db2.sql("FLUSH BINARY LOGS");
      const newest = await valueOn(db2, "SHOW MASTER STATUS");
      // The server keeps a file until its checkpoint is written.
      await until("it is purged", async () => {
        return (await db2.sql(`PURGE BINARY LOGS TO '${newest}'`, "SHOW BINARY LOGS")).length === 1;
      });
    }
    expect(await untilErrant(db2, db1, 1)).toMatchObject({ listed: [], unread: 1, isHarmless: false });
  });
});

describe("a MariaDB replica that applies transactions in parallel", () => {
  let db1: Server;
  let db2: Server;
  sharePair("mariadb", (pair) => ({ db1, db2 } = pair));

  async function lockRow(id: number) {
    const session = await createConnection({ socketPath: getSocketPath(db2.member), user: AGENT });
    await session.query("BEGIN");
    await session.query(`SELECT * FROM app.kept WHERE id = ${id} FOR UPDATE`);
    return session;
  }

  function untilCount(rows: string, count: number): Promise<unknown> {
    // MariaDB refreshes its tables of InnoDB's locks only if nobody has read them for 100 ms.
    return until(`${count} in ${rows}`, { everyMs: 250 }, async () => {
      return (await valueOn(db2, `SELECT COUNT(*) FROM information_schema.${rows}`)) === String(count);
    });
  }

  // Spec: RECOVER-1
  test("reports a write made directly on it, even if a replicated transaction is logged after that write, and skips no transaction", async () => {
    await db1.sql("INSERT INTO app.kept VALUES (1), (2), (3)");
    await untilLevel(db2, db1);
    const [first, second] = [await lockRow(1), await lockRow(2)];
    await db1.sql("DELETE FROM app.kept WHERE id = 1", "DELETE FROM app.kept WHERE id = 2");
    await untilCount("INNODB_LOCK_WAITS", 2);
    const own = await db2.sql("INSERT INTO app.kept VALUES (9)", "SELECT @@last_gtid AS gtid");
    // Both deletions now commit as one group. The first fails because its sequence number is taken.
    await second.end();
    await untilCount("PROCESSLIST WHERE state = 'Waiting for prior transaction to commit'", 1);
    await first.end();
    await untilCount("PROCESSLIST WHERE command = 'Slave_SQL'", 0);
    expect(await valueOn(db2, "SELECT @@gtid_binlog_pos")).toBe(await valueOn(db1, "SELECT @@gtid_binlog_pos"));

    const isReported = ({ position }: Observation) => position?.own === own[0]?.["gtid"];
    await untilSeen(db2, "the write is reported", isReported);
    expect(await db2.engine.follow(db1.engine.endpoint, STEP_MS)).toMatchObject({ ok: false, code: "not-applied" });
    expect(await db2.engine.fence(KILL)).toEqual(OK);
    await untilSeen(db2, "the write is reported for the stopped server", isReported);
    expect(await db2.engine.start(STEP_MS)).toEqual(OK);
    expect(await db2.engine.follow(db1.engine.endpoint, STEP_MS)).toMatchObject({ ok: false, code: "not-applied" });
    await untilSeen(db2, "the write is reported after a restart", isReported);

    expect(await recover(db2, db1)).toMatchObject({
      ok: true,
      detail: expect.stringContaining(".diverged-") as string,
    });
    await rejoin(db2, db1);
    expect(await valueOn(db2, "SELECT GROUP_CONCAT(id) FROM app.kept")).toBe("3");
  });

  test("records where its log ends if an older agent has made it follow", async () => {
    const { dataDirectory } = db2.member;
    const { followedAt } = readMetadata(dataDirectory);
    expect(followedAt?.server).toBe(Number(await valueOn(db2, "SELECT @@server_id")));
    updateMetadata(dataDirectory, { followedAt: undefined });
    await untilSeen(db2, "it is recorded", () => readMetadata(dataDirectory).followedAt !== undefined);
    expect(readMetadata(dataDirectory).followedAt).toEqual(followedAt);
  });
});
