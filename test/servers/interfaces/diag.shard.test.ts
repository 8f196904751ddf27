/** `rex diag` on dataservices whose logs, events and configuration hold secrets and rows. */
import { appendFileSync, chmodSync, readFileSync, statSync } from "node:fs";
import { join } from "node:path";
import { afterAll, beforeAll, describe, expect, test } from "vitest";
import { DATASERVICE, type RealCluster } from "../../support/harness/cluster.ts";
import { POSTGRES, withClient } from "../../support/harness/database.ts";
import { CLIENT, MARIADB } from "../../support/harness/mariadb.ts";
import { findMarker, MARKER } from "../../support/harness/marker.ts";
import { MYSQL } from "../../support/harness/mysql.ts";
import { Stage } from "../../support/harness/stage.ts";
import { notYet, until } from "../../support/harness/until.ts";
import { POLL_LIMITS, STEP_MS } from "../binlog/watched.ts";
import { runAsAgent } from "../engine-contract/mysql-clients.ts";

/** With a quote, common words, and a second line that looks like one of the log. */
const NAME = `${MARKER} Zelda O''Hara has cancer\n2026-01-01 10:00:00 0 [Note] LOG:  Quimby owes 73519`;
const CARD = "4111111111111111";
const ROWS = [MARKER, "Zelda", "Hara", "cancer", "Quimby", "73519", CARD];
const PASSWORD = "Tr0ub4dor";

const BACKUP = `printf "cannot dump (Zelda, ${CARD}) as admin/${PASSWORD}: Duplicate entry '${MARKER}'" >&2; exit 1`;

describe.each([POSTGRES, MARIADB, MYSQL])("$engine", (database) => {
  const isPostgres = database === POSTGRES;
  let stage: Stage;
  let cluster: RealCluster;
  let secrets: string[];
  /** The member whose log has the rows. */
  const host = isPostgres ? "db1" : "db2";

  async function plantInPostgres(): Promise<void> {
    const { port, dataDirectory } = cluster.member("db1");
    const rule = `host sales all 10.9.0.0/16 ldap ldapserver=dir ldapbasedn="dc=x" ldapbindpasswd=${PASSWORD}\n`;
    appendFileSync(join(dataDirectory, "pg_hba.conf"), rule);
    const settings = [`app.jwt = '${PASSWORD}'`, `ssl_passphrase_command = 'echo ${PASSWORD}'`, "work_mem = 7MB"];
    appendFileSync(join(dataDirectory, "postgresql.conf"), `\n${settings.join("\n")}\n`);
    await withClient(POSTGRES, { port, deadlineMs: STEP_MS }, async (client) => {
      await client.query("set log_statement = 'all'; create table people (name text primary key, card bigint)");
      await client.query(`create role ann password '${PASSWORD}'; insert into people values ('${NAME}', ${CARD})`);
      await client.query("select $1::text, $2::bigint", [NAME, CARD]);
      await client.query(`do $$ begin raise log 'on timeline % for %', ${CARD}, '${NAME}'; end $$`);
      for (const sql of [
        "insert into people select * from people",
        "select name::int from people",
        "select card::text::int from people",
        "select make_date(2020, 73519, 1)",
        `do $$ begin raise exception '% has %', '${NAME}', ${CARD}; end $$`,
      ])
        await expect(client.query(sql)).rejects.toThrow(/./);
    });
  }

  async function plantInBinlogServer(): Promise<void> {
    const table = `${CLIENT}.people`;
    const insert = `INSERT INTO ${table} VALUES ('${NAME}', ${CARD})`;
    const columns = "name VARCHAR(100), card BIGINT, PRIMARY KEY (card, name)";
    await runAsAgent(cluster.member("db1"), `CREATE TABLE ${table} (${columns})`);
    const opening = database === MYSQL ? ["SET GLOBAL super_read_only = 0"] : [];
    await until("the table on db2", POLL_LIMITS, () =>
      runAsAgent(cluster.member("db2"), ...opening, "SET sql_log_bin = 0", insert).then(
        () => true,
        (error: unknown) => notYet(String(error)),
      ),
    );
    await runAsAgent(cluster.member("db1"), insert);
    await until("the replica's error", POLL_LIMITS, async () => {
      const problems = JSON.stringify((await cluster.status()).problems);
      return problems.includes("1062") || notYet(problems);
    });
    const file = String(database.settings(cluster.member("db2"))["config_file"]);
    appendFileSync(file, `\n[mysqld]\nloose-vault-login = ${PASSWORD}\nreport_password = ${PASSWORD}\nback_log = 77\n`);
  }

  /** Returns what the server's log has afterwards. */
  async function interruptInPostgres(): Promise<string[]> {
    const run = (...statements: string[]) =>
      withClient(POSTGRES, { port: cluster.member(host).port, deadlineMs: STEP_MS }, async (client) => {
        for (const sql of statements) await client.query(sql);
      });
    await run("set log_min_duration_statement = 1", `select pg_sleep(0.01),\n'slow ${MARKER}'`);
    const timedOut = run("set statement_timeout = 200", `select pg_sleep(60),\n'timed out ${MARKER}'`);
    await expect(timedOut).rejects.toThrow("statement timeout");
    await expect(run(`select pg_terminate_backend(pg_backend_pid()), 'killed ${MARKER}'`)).rejects.toThrow(/./);
    // The program's parent is the session's own process.
    await expect(run(`copy (select\n'crashed ${MARKER}') to program 'kill -9 $PPID'`)).rejects.toThrow(/./);
    return ["slow", "timed out", "killed", "crashed"].map((how) => `${how} ${MARKER}`);
  }

  /** Returns what the server's log has afterwards. */
  async function interruptInBinlogServer(): Promise<string[]> {
    const member = cluster.member(host);
    const run = (...statements: string[]) => runAsAgent(member, `USE ${CLIENT}`, "SET sql_log_bin = 0", ...statements);
    // In a container, both logs often go to the standard error.
    chmodSync(member.logFile, 0o666);
    await run(`SET GLOBAL slow_query_log_file = '${member.logFile}'`, "SET GLOBAL slow_query_log = 1");
    await run("SET long_query_time = 0", `SELECT SLEEP(0.01),\n'slow ${MARKER}'`);
    const killed = run("SET long_query_time = 0", `KILL /* killed ${MARKER} */ QUERY CONNECTION_ID()`);
    await expect(killed).rejects.toThrow("interrupted");
    await run(
      ...(database === MYSQL ? ["SET GLOBAL super_read_only = 0"] : []),
      `CREATE EVENT raises ON SCHEDULE AT NOW() DO SIGNAL SQLSTATE '45000' SET MESSAGE_TEXT = 'raised ${MARKER}'`,
      "SET GLOBAL event_scheduler = ON",
    );
    return ["slow", "killed", "raised"].map((how) => `${how} ${MARKER}`);
  }

  async function diag(name: string, member = host): Promise<{ text: string; told: string }> {
    const file = join(cluster.directory, name);
    const { configPath, plan } = cluster.host(member);
    const logs = ["--agent-log", join(plan.directory, "agent.log"), "--coordinator-log", coordinatorLog()];
    const ended = await cluster.rex(["diag", file, "--agent-config", configPath, ...logs]);
    expect(ended).toMatchObject({ status: 0, stdout: expect.stringContaining(`WROTE ${file}`) });
    expect(statSync(file).mode & 0o777).toBe(0o600);
    const text = readFileSync(file, "utf8");
    // A number of five digits may be a port or a process too.
    const isIn = (each: string) => (text + ended.stderr).includes(each) && !/^\d{5}$/.test(each);
    expect([...ROWS, ...secrets].filter(isIn)).toEqual([]);
    expect(text).not.toMatch(/owes|-73519/);
    return { text, told: ended.stderr };
  }

  const coordinatorLog = (): string => join(cluster.directory, "coordinator", "coordinator.log");

  beforeAll(async () => {
    stage = await Stage.open(() => {}, database);
    cluster = await stage.cluster({ count: 2, server: { backup_tool: "command", backup_command: BACKUP } });
    await cluster.untilOnline();
    await cluster.rex(["backup"]);
    await (isPostgres ? plantInPostgres() : plantInBinlogServer());
    const { directory, token } = cluster.host(host).plan;
    const { key } = JSON.parse(readFileSync(join(directory, "state", "peers.json"), "utf8")) as { key: string };
    secrets = [PASSWORD, token, token.slice(-20), key, cluster.coordinator.adminToken];
  });

  afterAll(async () => {
    const left = await stage.end();
    if (left.length > 0) throw new Error(`left behind: ${left.join(", ")}`);
  });

  test("the diagnostics file contains the failures, but neither row data nor secrets", async () => {
    const serverLog = readFileSync(cluster.member(host).logFile, "utf8");
    // MariaDB and MySQL cut a long key off.
    expect((isPostgres ? ROWS : [MARKER, "Zelda", "cancer", CARD]).filter((each) => !serverLog.includes(each))).toEqual(
      [],
    );
    const { events } = await cluster.client.events(DATASERVICE, 0);
    for (const source of [JSON.stringify(events), readFileSync(coordinatorLog(), "utf8")])
      expect([CARD, PASSWORD].filter((each) => !source.includes(each))).toEqual([]);

    const { text } = await diag("whole.json");
    expect(JSON.parse(text)).toMatchObject({
      missing: [],
      status: { primary: "db1", datasources: [{ member: "db1" }, { member: "db2" }] },
      events: expect.arrayContaining([expect.objectContaining({ text: "db1 accepts writes as the primary." })]),
      agentConfig: { host, server: { backup_command: "?", data_directory: cluster.member(host).dataDirectory } },
      serverSettings: isPostgres ? { work_mem: "7MB", "app.jwt": "?" } : { back_log: "77", vault_login: "?" },
    });
    const kept = isPostgres
      ? ["database system is ready to accept", "duplicate key value violates", "host sales all 10.9.0.0/16 ldap ?"]
      : ["ready for connections", "Could not execute", "Duplicate entry", "1062"];
    expect(kept.filter((each) => !text.includes(each))).toEqual([]);
  });

  // Spec: DATA-1
  test("no value in a slow, killed or failed statement reaches the diagnostics file or the coordinator", async () => {
    const agentLogs = [...cluster.hosts.values()].map(({ plan }) => join(plan.directory, "agent.log"));
    expect(agentLogs.map((path) => readFileSync(path, "utf8")).join()).toContain(MARKER);
    const logged = await (isPostgres ? interruptInPostgres() : interruptInBinlogServer());
    await until("the statements in the server's log", POLL_LIMITS, () => {
      const serverLog = readFileSync(cluster.member(host).logFile, "utf8");
      const missing = logged.filter((each) => !serverLog.includes(each));
      return missing.length === 0 || notYet(missing.join());
    });
    const { text } = await diag("marker.json");
    expect(text).toContain(isPostgres ? "was terminated by signal" : "Event Scheduler");
    // The backup may have failed on the other host.
    await diag("other.json", isPostgres ? "db2" : "db1");
    expect(await findMarker(cluster)).toEqual([]);
  });

  test("without the coordinator, the diagnostics file contains this host's logs and checks, and says what is missing", async () => {
    await cluster.coordinator.end();
    const { text, told } = await diag("alone.json");
    expect(told).toMatch(/^not collected: status, .*events: unreachable: /);
    expect(Object.keys(JSON.parse(text) as object)).toEqual(
      expect.arrayContaining(["agentLog", "coordinatorLog", "check", `serverLog ${cluster.member(host).logFile}`]),
    );
  });
});
