/** Real MySQL clusters for the demo and the tests. */
import { execFile } from "node:child_process";
import { rm, writeFile } from "node:fs/promises";
import { dirname, join } from "node:path";
import { promisify } from "node:util";
import { SERVICE_TABLE_SQL } from "../../../agent/engine/mysql/conditions.ts";
import { mysqlDirectory } from "./binaries.ts";
import type { Database } from "./database.ts";
import { AGENT, CLIENT, buildEngineOptions, launchMariadb, MARIADB, optionFilePath, REPLICATOR } from "./mariadb.ts";
import { makeMembers } from "./members.ts";
import type { ClusterPlan, RealMember } from "./postgres.ts";
import type { ServerSoftware } from "./server.ts";
import { mysqlEngine } from "../../../agent/engine/mysql/engine.ts";
import type { Engine } from "../../../agent/engine/engine.ts";

const run = promisify(execFile);
const INSTALL_MS = 60_000;

export { mysqlDirectory };

/** Makes a cluster of stopped members with the same data. */
async function createMysqlCluster(plan: ClusterPlan): Promise<RealMember[]> {
  const initialiseFirst = (first: RealMember) => initialise(first, plan);
  const members = await makeMembers(plan, { logName: "mysql.log", initialise: initialiseFirst });
  for (const [index, member] of members.entries())
    await writeFile(optionFilePath(member), formatOptionFile(member, index + 1));
  return members;
}

/** Returns the settings of a small server, without those that the agent sets itself. */
function formatOptionFile({ host, dataDirectory }: RealMember, serverId: number): string {
  const settings = [
    "[mysqld]",
    `server-id = ${serverId}`,
    `bind-address = ${host}`,
    `tmpdir = ${dirname(dataDirectory)}`,
    "mysqlx = 0",
    "log-bin = binlog",
    "relay-log = relay",
    "gtid-mode = ON",
    "enforce-gtid-consistency = ON",
    "skip-name-resolve = 1",
    "replica-net-timeout = 4",
    ...SMALL.map((option) => option.slice(2)),
  ];
  return `${settings.join("\n")}\n`;
}

const SMALL = ["--innodb-buffer-pool-size=32M", "--innodb-redo-log-capacity=16M", "--performance-schema=0"];

/**
 * The accounts are not created while MySQL initialises the data directory: the server is started a second time for
 * that.
 */
async function initialise(member: RealMember, { binDirectory, account }: ClusterPlan): Promise<void> {
  const home = dirname(member.dataDirectory);
  const statements = [
    ...SERVICE_TABLE_SQL,
    `CREATE USER ${AGENT}@localhost, ${REPLICATOR}@'%', ${CLIENT}@'%'`,
    `GRANT ALL PRIVILEGES ON *.* TO ${AGENT}@localhost WITH GRANT OPTION`,
    `GRANT REPLICATION SLAVE, BACKUP_ADMIN ON *.* TO ${REPLICATOR}@'%'`,
    `CREATE DATABASE ${CLIENT}`,
    `GRANT ALL PRIVILEGES ON ${CLIENT}.* TO ${CLIENT}@'%'`,
    `GRANT SELECT ON interrex.* TO ${CLIENT}@'%'`,
    "SHUTDOWN",
  ];
  const sql = join(home, "accounts.sql");
  await writeFile(sql, `${statements.join(";\n")};\n`, { mode: 0o644 });
  const baseArgs = ["--no-defaults", `--datadir=${member.dataDirectory}`, `--tmpdir=${home}`, ...SMALL];
  const start = (more: readonly string[]) =>
    run(join(binDirectory, "mysqld"), [...baseArgs, ...more], { timeout: INSTALL_MS, cwd: home, ...account });
  await start(["--initialize-insecure"]);
  await start(["--skip-networking", "--mysqlx=0", "--skip-log-bin", `--socket=${home}/first`, `--init-file=${sql}`]);
  // Without this file, each copy generates its own server UUID.
  await rm(join(member.dataDirectory, "auto.cnf"));
}

const launchMysql = (member: RealMember, software: ServerSoftware): Promise<void> =>
  launchMariadb(member, software, "mysqld");

/**
 * Returns the server and the reign of a write. It is a separate statement because MySQL has no INSERT ... RETURNING.
 */
const SELECT_SERVER = "select @@port as server, timeline from interrex.service";

export const MYSQL: Database = {
  ...MARIADB,
  engine: "mysql",
  title: "MySQL",
  prepare: () => ({ binDirectory: mysqlDirectory() }),
  create: createMysqlCluster,
  engineOf: createMysqlEngine,
  launch: launchMysql,
  console: (port) => `mysql -h 127.0.0.1 -P ${port} -u ${CLIENT}`,
  settings: (member) => ({
    engine: "mysql",
    user: AGENT,
    replication_user: REPLICATOR,
    config_file: optionFilePath(member),
  }),
  sql: {
    ...MARIADB.sql,
    write: `insert into writes(n, client) values (?, ?); ${SELECT_SERVER}`,
    probe: `insert into probe(member, n) values (?, ?); ${SELECT_SERVER}`,
  },
};

/** An engine for the member's server; the caller must close it. */
function createMysqlEngine(member: RealMember, software: ServerSoftware): Engine {
  return mysqlEngine(buildEngineOptions(member, software, ""));
}
