/** Members whose servers differ, on each engine: what `validate` and `ls` say, and what a switch does. Spec: ALIKE-1, ALIKE-2, ALIKE-3 */
import { readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { expect, onTestFinished, test } from "vitest";
import type { Readiness } from "#shared/protocol/readiness.ts";
import { ServerConnection } from "../../../agent/engine/postgres/connection/connection.ts";
import type { RealCluster } from "../../support/harness/cluster.ts";
import { type Database, POSTGRES } from "../../support/harness/database.ts";
import { MARIADB } from "../../support/harness/mariadb.ts";
import { MYSQL } from "../../support/harness/mysql.ts";
import { openClient } from "../../tools/settings-sweep/client.ts";
import { stageForTest } from "../../support/servers/fixtures.ts";

const LONG = { timeout: 300_000 };
const SECRET = "hunter2";

async function pairOf(database: Database) {
  const stage = await stageForTest(database);
  const cluster = await stage.cluster({ count: 2 });
  await cluster.untilOnline();
  const run = async (name: string, ...statements: string[]) => {
    const { ask, close } = openClient(database.engine, { member: cluster.member(name) }, []);
    for (const sql of statements) await ask(sql);
    close();
  };
  expect(await cluster.rex(["config", "diff"])).toMatchObject({
    status: 0,
    stdout: "db2 is configured like the primary db1.\n",
  });
  return { cluster, run };
}

/** The names in the findings and in the warnings of `validate`. */
async function validated(cluster: RealCluster) {
  const { stdout } = await cluster.rex(["validate", "--json"]);
  expect(stdout).not.toContain(SECRET);
  const { findings, warnings = [] } = JSON.parse(stdout) as Readiness;
  const names = (all: typeof findings) =>
    all.flatMap(({ code, facts }) => (code.startsWith("members-differ") ? facts?.["names"] : []));
  return { fails: names(findings), warns: names(warnings) };
}

async function expectRefusedSwitch(cluster: RealCluster, line: string): Promise<void> {
  const { status, stdout, stderr } = await cluster.rex(["switch"]);
  expect(stdout).toContain(`${line} (TURNS AWAY LOGINS)`);
  expect(stdout).not.toContain("PURGE");
  expect({ status, stderr }).toMatchObject({ status: 1, stderr: expect.stringContaining("rex switch --force") });
  expect(await cluster.status()).toMatchObject({ primary: "db1" });
}

test("PostgreSQL: a switch is refused while the target's pg_hba.conf would reject the application", LONG, async () => {
  const { cluster, run } = await pairOf(POSTGRES);
  const putFirst = (name: string, line: string) => {
    const path = join(cluster.member(name).dataDirectory, "pg_hba.conf");
    writeFileSync(path, `${line}\n${readFileSync(path, "utf8")}`);
  };
  const RELOAD = "SELECT pg_reload_conf()";
  const RULE = "host postgres app 127.0.0.1/32 trust";
  for (const name of ["db1", "db2"]) putFirst(name, "host all app all reject");
  putFirst("db1", RULE);
  // Setup's rule is no difference, with whichever role a member streams.
  putFirst("db2", "host postgres interrex 192.0.2.0/24 scram-sha-256");
  await run("db2", "ALTER SYSTEM SET statement_timeout = '60000'", RELOAD);
  await run(
    "db1",
    "CREATE ROLE app LOGIN",
    "ALTER SYSTEM SET statement_timeout = '1min'",
    "ALTER SYSTEM SET timezone = 'Asia/Tokyo'",
    "ALTER SYSTEM SET default_transaction_isolation = serializable",
    "ALTER SYSTEM SET work_mem = '64MB'",
    "SET app.key = ''",
    `ALTER SYSTEM SET app.key = '${SECRET}'`,
    RELOAD,
  );
  await expectRefusedSwitch(cluster, `pg_hba.conf: 'host all app all reject' on db2, '${RULE}' on db1`);
  const results = ["app.key", "default_transaction_isolation", "timezone"];
  expect(await validated(cluster)).toEqual({ fails: ["pg_hba.conf", ...results], warns: ["work_mem"] });
  expect((await cluster.status()).problems).toContainEqual(
    expect.objectContaining({ member: "db2", code: "members-differ" }),
  );
  const diff = await cluster.rex(["config", "diff"]);
  expect(diff).toMatchObject({ status: 1, stdout: expect.stringMatching(/WARN +work_mem\n +db1 +64MB\n +db2 +4MB\n/) });
  expect(diff.stdout).toMatch(/FAIL +app.key\n +db1 +\(hidden\)\n +db2 +\(none\)\n/);

  putFirst("db2", RULE);
  await expectRefusedSwitch(cluster, "'changed, and not loaded yet: SELECT pg_reload_conf()' on db2, none on db1");
  await run("db2", RELOAD);
  await cluster.rex(["config", "allow-difference", "TimeZone", "db2"]);
  const { status, stdout } = await cluster.rex(["switch"]);
  expect(stdout).toContain("default_transaction_isolation: 'read committed' on db2, 'serializable' on db1");
  expect({ status, isNamed: stdout.includes("timezone") }).toEqual({ status: 0, isNamed: false });
  const login = { user: "app", database: "postgres", passwordFile: null, applicationName: "shop" };
  const application = new ServerConnection({ host: "127.0.0.1", port: cluster.connectorPort, ...login });
  onTestFinished(() => application.discard());
  expect(await application.query("SELECT current_user::text AS name")).toEqual([{ name: "app" }]);

  // db1 is a standby now, which refuses every query of a session with its default isolation level.
  await cluster.rex(["config", "forbid-difference", "TimeZone"]);
  expect(await validated(cluster)).toEqual({ fails: results, warns: ["work_mem"] });
});

test.for([MARIADB, MYSQL])(
  "$title: a switch needs --force if the target's settings differ from the primary's in a way that could reject clients",
  LONG,
  async (database) => {
    const { cluster, run } = await pairOf(database);
    const settings = ["time_zone = '+09:00'", "sort_buffer_size = 1048576", `init_connect = 'DO "${SECRET}"'`];
    // MariaDB changes max_user_connections only at a start, and MySQL has no PROXY protocol.
    const [where, name, value, line] =
      database === MYSQL
        ? ["db2", "max_user_connections", "50", "'50' on db2, '0' on db1"]
        : ["db1", "proxy_protocol_networks", "'192.0.2.1'", "'' on db2, '192.0.2.1' on db1"];
    await run("db2", ...settings.map((each) => `SET GLOBAL ${each}`));
    await run(where, `SET GLOBAL ${name} = ${value}`);
    await expectRefusedSwitch(cluster, `${name}: ${line}`);
    expect(await validated(cluster)).toEqual({
      fails: [name, "init_connect", "time_zone"],
      warns: ["sort_buffer_size"],
    });
    expect(await cluster.rex(["switch", "--force", "--yes"])).toMatchObject({ status: 0 });
    await cluster.untilOnline();
    // Their roles are exchanged, and make no difference.
    await run("db2", ...settings.map((each) => `SET GLOBAL ${each.split(" ")[0]} = DEFAULT`));
    await run(where, `SET GLOBAL ${name} = DEFAULT`);
    expect(await validated(cluster)).toEqual({ fails: [], warns: [] });
  },
);
