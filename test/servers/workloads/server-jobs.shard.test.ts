/** A switch that meets a job inside the server, which consists of many short transactions. Spec: SWITCH-10 */
import { existsSync } from "node:fs";
import { setTimeout as pause } from "node:timers/promises";
import { Client } from "pg";
import { describe, expect, onTestFinished, test, vi } from "vitest";
import { POSTGRES_VARIABLE } from "../../support/harness/binaries.ts";
import type { RealCluster } from "../../support/harness/cluster.ts";
import { POSTGRES, withClient } from "../../support/harness/database.ts";
import { MARIADB } from "../../support/harness/mariadb.ts";
import { MYSQL } from "../../support/harness/mysql.ts";
import { until } from "../../support/harness/until.ts";
import { OperatorsConsole } from "../console/console.ts";
import { clientAt, clusterOf, eventsOf } from "./cluster.ts";
import { TIMEOUT } from "./switching.ts";

/** Debian's pg_cron is built for this version. */
const DEBIAN = "/usr/lib/postgresql/15";

/** The job adds steps for as long as `wanted` has a row. If it then ends in order, it adds a row to `finished`. */
const TABLES = ["wanted", "steps", "finished"].map((name) => `CREATE TABLE ${name} (n int)`);
const EVENT = `CREATE EVENT job ON SCHEDULE EVERY 1 SECOND DO
  IF EXISTS (SELECT 1 FROM wanted) THEN IF GET_LOCK('job', 0) THEN
    WHILE EXISTS (SELECT 1 FROM wanted) DO INSERT INTO steps VALUES (1); DO SLEEP(0.1); END WHILE;
    INSERT INTO finished VALUES (1);
  END IF; END IF`;
/** pg_cron starts jobs once a minute at most, but starts this one on every new primary. */
const CRON_JOB = [
  `CREATE PROCEDURE job() LANGUAGE plpgsql AS $$ BEGIN
    IF NOT EXISTS (SELECT FROM wanted) THEN RETURN; END IF;
    WHILE EXISTS (SELECT FROM wanted) LOOP INSERT INTO steps VALUES (1); COMMIT; PERFORM pg_sleep(0.1); END LOOP;
    INSERT INTO finished VALUES (1);
  END $$`,
  "CREATE EXTENSION pg_cron",
  "SELECT cron.schedule('@reboot', 'CALL job()')",
];

const cron = (usesWorkers: string) => ({
  database: POSTGRES,
  lines: ["shared_preload_libraries = 'pg_cron'", `cron.use_background_workers = ${usesWorkers}`],
});
const EVENTS = { lines: ["event-scheduler = ON"] };

function operate(cluster: RealCluster) {
  const sql = async (text: string) =>
    withClient(cluster.database, { port: cluster.connectorPort, deadlineMs: 60_000 }, (client) => client.query(text));
  const count = async (table: string) => (await sql(`SELECT n FROM ${table}`)).rows.length;
  const type = async (line: string) =>
    (await new OperatorsConsole(cluster.rexEnvironment()).type([line], ["y"])).screen;
  const untilWorking = async () => {
    const before = await count("steps");
    await until("steps of the job", async () => (await count("steps")) > before + 12);
  };
  /** Begins a switch, and returns when it has emitted an event of this kind. */
  const switchUntil = async (line: string, kind: string) => {
    const seen = async () => (await eventsOf(cluster)).filter((event) => event.kind === kind).length;
    const before = await seen();
    const screen = type(line);
    await until(kind, async () => (await seen()) > before);
    return { screen };
  };
  return { sql, count, type, untilWorking, switchUntil };
}

describe.each([
  { title: "pg_cron with background workers", ...cron("on") },
  { title: "pg_cron with connections", ...cron("off") },
  { title: "MariaDB", database: MARIADB, ...EVENTS },
  { title: "MySQL", database: MYSQL, ...EVENTS },
])("$title", ({ database, lines }) => {
  const isPostgres = database === POSTGRES;
  const named = `\n  session \\d+ \\(user=\\w+, database=\\w+, client=${isPostgres ? "pg_cron" : "event"}\\), open for [1-9]\\d* s, active\n`;
  const canRun = !isPostgres || existsSync(`${DEBIAN}/lib/pg_cron.so`);

  test.runIf(canRun)(
    "a switch waits for a scheduled job in the server and then terminates and reports it, or with --no-kill is rolled back",
    TIMEOUT,
    async () => {
      vi.stubEnv(POSTGRES_VARIABLE, `${DEBIAN}/bin`);
      onTestFinished(() => void vi.unstubAllEnvs());
      const cluster = await clusterOf(database, { count: 2, lines });
      const { sql, count, type, untilWorking, switchUntil } = operate(cluster);
      for (const text of [...TABLES, ...(isPostgres ? CRON_JOB : [EVENT])]) await sql(text);
      // A job stores the port that it connects to, and these members have different ports.
      const moveJob = async () => {
        const sum = cluster.member("db1").port + cluster.member("db2").port;
        if (isPostgres) await sql(`UPDATE cron.job SET nodename = '127.0.0.1', nodeport = ${sum} - inet_server_port()`);
      };
      const startJob = async () => {
        await cluster.untilOnline();
        await sql("INSERT INTO wanted VALUES (1)");
        await moveJob();
        // The launchers of pg_cron and of logical replication run all the time, and must not delay a switch.
        expect(isPostgres ? await type("switch") : "").not.toContain("OPEN TRANSACTION");
        await cluster.untilOnline();
        await untilWorking();
      };

      await startJob();
      await type("set transaction_wait 200ms");
      expect(await type("switch --no-kill")).toMatch(new RegExp(`DID NOT END, AND MUST NOT BE TERMINATED${named}`));
      // Without the wait, the job meets the session block, as one does that starts just before the hold.
      await type("set transaction_wait_ms 0 drain 300ms flush 2s");
      expect(await type("switch --no-kill")).toContain("ROLLED BACK WHILE DRAINING: OPEN TRANSACTIONS");

      await type("set transaction_wait 2min flush 1min");
      const waiting = await switchUntil("switch --no-kill", "open-transactions");
      await sql("DELETE FROM wanted");
      expect(await waiting.screen).toMatch(new RegExp(`WAITING UP TO 120 S FOR 1 OPEN .*${named}[^]*WAS SUCCESSFUL`));
      expect(await count("finished")).toBe(1);

      // After a switch the job begins again on the new primary, because it is still wanted.
      await startJob();
      for (const waitMs of [0, 200]) {
        await cluster.untilOnline();
        await untilWorking();
        await moveJob();
        await type(`set transaction_wait_ms ${waitMs}`);
        expect(await type("switch")).toMatch(new RegExp(`TERMINATED 1 OPEN .*${named}[^]*WAS SUCCESSFUL`));
      }
      expect(await count("finished")).toBe(1);
    },
  );
});

test.each([
  { title: "PostgreSQL", database: POSTGRES, lines: [] },
  { title: "MariaDB", database: MARIADB, ...EVENTS },
])(
  "$title: `switch --no-kill` is rolled back rather than terminate a scheduled job that starts while sessions are draining",
  TIMEOUT,
  async ({ database, lines }) => {
    const cluster = await clusterOf(database, { count: 2, lines });
    const { sql, count, type, switchUntil } = operate(cluster);
    const isPostgres = database === POSTGRES;
    for (const text of [...TABLES, isPostgres ? CRON_JOB[0]! : EVENT]) await sql(text);
    const starter = await clientAt(database, cluster.connectorPort);
    const watcher = await clientAt(database, cluster.connectorPort);
    if (!isPostgres) await watcher.query("SET TRANSACTION ISOLATION LEVEL READ COMMITTED");
    for (const client of [starter, watcher]) await client.query("BEGIN");
    await starter.query("INSERT INTO wanted VALUES (1)");
    await watcher.query("INSERT INTO finished VALUES (0)");
    await type("set transaction_wait_ms 0 flush 20s");

    // Both clients stay busy, so that the switch does not take them for stalled.
    const sleep = isPostgres ? "SELECT pg_sleep(0.1)" : "DO SLEEP(0.1)";
    const isStarted = until("the job", { deadlineMs: 120_000, everyMs: 1 }, async () => {
      await watcher.query(sleep);
      return (await watcher.query("SELECT n FROM steps")).rows.length > 2;
    });
    const switching = switchUntil("switch --no-kill", "sessions-purging");
    const isDraining = switching.then(() => pause(1_500, true));
    while (!(await Promise.race([isDraining, pause(1, false)]))) await starter.query(sleep);
    await starter.query("COMMIT");
    if (isPostgres) {
      // pg_cron cannot start a job at a chosen second, so this connects as it does.
      const job = new Client({ ...cluster.member("db1"), user: "postgres", application_name: "pg_cron" });
      job.on("error", () => {});
      onTestFinished(() => job.end());
      await job.connect();
      job.query("CALL job()").catch(() => {});
    }
    await isStarted;
    await watcher.query("COMMIT");

    expect(await (await switching).screen).toContain("ROLLED BACK WHILE DRAINING: OPEN TRANSACTIONS");
    await sql("DELETE FROM wanted");
    await until("the end of the job", async () => (await count("finished")) === 2);
  },
);
