/** Real MariaDB clusters for the demo and the tests, from installed packages. */
import { execFile, spawn } from "node:child_process";
import { appendFileSync, closeSync, openSync } from "node:fs";
import { writeFile } from "node:fs/promises";
import { dirname, join } from "node:path";
import { promisify } from "node:util";
import { createConnection } from "mysql2";
import { pino } from "pino";
import { serverProcesses, signal } from "../../../agent/os/processes.ts";
import { primaryServerId } from "../../../agent/engine/binlog/replication/server-id.ts";
import { ServerConnection } from "../../../agent/engine/binlog/connection/connection.ts";
import { SERVICE_TABLE_SQL } from "../../../agent/engine/mariadb/check.ts";
import { type BinlogOptions, getSocketPath } from "../../../agent/engine/binlog/options.ts";
import { makeMembers } from "./members.ts";
import { mariadbDirectory } from "./binaries.ts";
import type { Database, SqlSession } from "./database.ts";
import type { ClusterPlan, RealMember } from "./postgres.ts";
import { PROBE_TIMEOUT_MS, type ServerSoftware, type StopMode } from "./server.ts";
import { notYet, until } from "./until.ts";
import { mariadbEngine } from "../../../agent/engine/mariadb/engine.ts";
import type { Engine } from "../../../agent/engine/engine.ts";

const run = promisify(execFile);
const INSTALL_MS = 60_000;
const START_MS = 30_000;
const POLL_EVERY_MS = 20;

export { mariadbDirectory };

/** The cluster's accounts. None of them has a password. */
export const AGENT = "interrex";
export const REPLICATOR = "replicator";
export const CLIENT = "app";

/** The agents' `clone_command`, which copies a primary that runs on this machine. */
const MARIADB_CLONE = [
  "mariadb-backup --no-defaults --backup",
  `--host=127.0.0.1 --port=$INTERREX_SOURCE_PORT --user=${AGENT} --target-dir="$INTERREX_TARGET_DIRECTORY"`,
].join(" ");

/** Makes a cluster of stopped members with the same data. Starts nothing. */
async function createMariadbCluster(plan: ClusterPlan): Promise<RealMember[]> {
  const initialiseFirst = (first: RealMember) => initialise(first, plan);
  const members = await makeMembers(plan, { logName: "mariadb.log", initialise: initialiseFirst });
  for (const member of members)
    await writeFile(optionFilePath(member), formatOptionFile(member, plan), { mode: 0o644 });
  return members;
}

/** The option file of a member's server. */
export function optionFilePath({ dataDirectory }: RealMember): string {
  return join(dirname(dataDirectory), "my.cnf");
}

/** Returns the settings of a small server. All members have the same server_id, as they do with Debian's package. */
function formatOptionFile({ host, dataDirectory }: RealMember, { binDirectory }: ClusterPlan): string {
  const settings = [
    "[mariadbd]",
    ...basedirOptions(binDirectory),
    `bind-address = ${host}`,
    // At startup a server deletes all temporary tables in its tmpdir, even those of other servers, so each has its own.
    `tmpdir = ${dirname(dataDirectory)}`,
    "log-bin = binlog",
    "log-slave-updates = 1",
    "gtid-strict-mode = 1",
    "binlog-format = ROW",
    "sync-binlog = 1",
    "read-only = 1",
    "skip-slave-start = 1",
    "skip-name-resolve = 1",
    "slave-net-timeout = 4",
    "slave-parallel-threads = 8",
    "innodb-buffer-pool-size = 32M",
    "innodb-log-file-size = 16M",
    "performance-schema = 0",
  ];
  return `${settings.join("\n")}\n`;
}

/** A server that was unpacked outside /usr must be told where its messages and plugins are. */
function basedirOptions(binDirectory: string): string[] {
  return binDirectory === "/usr/sbin" ? [] : [`basedir=${dirname(binDirectory)}`];
}

async function initialise(member: RealMember, { binDirectory, account }: ClusterPlan): Promise<void> {
  const sql = join(dirname(member.dataDirectory), "accounts.sql");
  const statements = [
    "FLUSH PRIVILEGES",
    ...SERVICE_TABLE_SQL,
    ...["localhost", "127.0.0.1"].flatMap((host) => [
      `CREATE USER ${AGENT}@'${host}'`,
      `GRANT ALL PRIVILEGES ON *.* TO ${AGENT}@'${host}' WITH GRANT OPTION`,
    ]),
    `CREATE USER ${REPLICATOR}@'%'`,
    `GRANT REPLICATION SLAVE ON *.* TO ${REPLICATOR}@'%'`,
    `CREATE DATABASE ${CLIENT}`,
    `CREATE USER ${CLIENT}@'%'`,
    `GRANT ALL PRIVILEGES ON ${CLIENT}.* TO ${CLIENT}@'%'`,
  ];
  await writeFile(sql, `${statements.join(";\n")};\n`, { mode: 0o644 });
  const home = dirname(member.dataDirectory);
  const pathArgs = [
    "--no-defaults",
    ...basedirOptions(binDirectory).map((option) => `--${option}`),
    `--datadir=${member.dataDirectory}`,
    `--tmpdir=${home}`,
  ];
  const installArgs = [
    "--innodb-log-file-size=16M",
    "--auth-root-authentication-method=normal",
    "--skip-test-db",
    `--extra-file=${sql}`,
  ];
  await run("mariadb-install-db", [...pathArgs, ...installArgs], {
    timeout: INSTALL_MS,
    cwd: dirname(member.dataDirectory),
    ...account,
  });
}

/** A client of the connector or of a server. */
export function openMariadb(port: number): SqlSession {
  const connection = createConnection({
    host: "127.0.0.1",
    port,
    user: CLIENT,
    database: CLIENT,
    ...CONNECTION_OPTIONS,
  });
  let cause: Error | null = null;
  let isUsable = false;
  // Calls that wait on a destroyed connection would never settle, so they race against this promise.
  let abort: (cause: Error) => void;
  const end = new Promise<never>((_, reject) => (abort = reject));
  end.catch(() => {});
  const unlessAborted = <T>(work: Promise<T>): Promise<T> => Promise.race([work, end]);
  // Queries report the error themselves.
  connection.on("error", () => (isUsable = false));
  return {
    client: {
      connect: async () => {
        const connected = new Promise<void>((resolve, reject) => {
          connection.once("error", reject);
          connection.connect((error) => (error ? reject(error) : resolve()));
        });
        await unlessAborted(connected);
        isUsable = true;
      },
      query: async (sql: string, values: unknown[] = []) => {
        const [result] = await unlessAborted(connection.promise().query(sql, values));
        const rows = (Array.isArray(result) ? result : []) as (Record<string, unknown> | Record<string, unknown>[])[];
        // With several statements, the rows of the last one are returned.
        const last = rows.at(-1);
        return { rows: Array.isArray(last) ? last : (rows as Record<string, unknown>[]) };
      },
      end: () => unlessAborted(connection.promise().end()),
    },
    get isUsable() {
      return isUsable;
    },
    cut: (why) => {
      cause ??= new Error(why);
      isUsable = false;
      connection.destroy();
      abort(cause);
    },
    causeOr: (error) => cause ?? (error instanceof Error ? error : new Error(String(error))),
  };
}

/** The connector may hold a client for a while before the server greets it. */
const CONNECTION_OPTIONS = { connectTimeout: 60_000, multipleStatements: true };

/** Starts a server as its package would, without an agent. */
export async function launchMariadb(
  member: RealMember,
  { binDirectory, account }: ServerSoftware,
  program = "mariadbd",
): Promise<void> {
  const pathArgs = [`--defaults-file=${optionFilePath(member)}`, `--datadir=${member.dataDirectory}`];
  const addresses = [`--port=${member.port}`, `--socket=${getSocketPath(member)}`];
  const log = openSync(member.logFile, "a", 0o600);
  const child = spawn(join(binDirectory, program), [...pathArgs, ...addresses], {
    cwd: member.dataDirectory,
    detached: true,
    stdio: ["ignore", log, log],
    ...account,
  });
  closeSync(log);
  let failure: string | null = null;
  child.once("error", ({ message }) => (failure = message));
  child.once("exit", (code, by) => (failure = by ?? `exit status ${code}`));
  child.unref();
  await until(`the server of ${member.name}`, { deadlineMs: START_MS, everyMs: POLL_EVERY_MS }, async () => {
    if (failure !== null) throw new Error(`the server of ${member.name} does not start: ${failure}`);
    const connection = new ServerConnection({
      at: { socketPath: getSocketPath(member) },
      user: AGENT,
      password: () => "",
    });
    try {
      await connection.connect();
      return true;
    } catch (error) {
      return notYet(String(error));
    } finally {
      connection.discard();
    }
  });
}

/** An immediate stop kills the server. Any other mode shuts it down cleanly. */
export async function stopMariadb({ name, dataDirectory }: RealMember, mode: StopMode): Promise<void> {
  for (const pid of serverProcesses(dataDirectory)) signal(pid, mode === "immediate" ? "SIGKILL" : "SIGTERM");
  await until(`the end of the server of ${name}`, { deadlineMs: START_MS, everyMs: POLL_EVERY_MS }, () => {
    const pids = serverProcesses(dataDirectory);
    return pids.length === 0 || notYet(`process ${pids.join()} is still there`);
  });
}

/** The SQL expression for the reign in which a server writes. */
const TIMELINE = `@@server_id - ${primaryServerId(0)} as timeline`;
const READ_ONLY = 1_290;
const NO_TABLE = 1_146;

export const MARIADB: Database = {
  engine: "mariadb",
  title: "MariaDB",
  console: (port) => `mariadb -h 127.0.0.1 -P ${port} -u ${CLIENT}`,
  prepare: () => ({ binDirectory: mariadbDirectory() }),
  create: createMariadbCluster,
  configFileOf: optionFilePath,
  setApart: (member) => appendFileSync(optionFilePath(member), `tmpdir = ${dirname(member.dataDirectory)}\n`),
  engineOf: createMariadbEngine,
  launch: launchMariadb,
  stop: stopMariadb,
  settings: (member) => ({
    engine: "mariadb",
    user: AGENT,
    replication_user: REPLICATOR,
    config_file: optionFilePath(member),
    clone_command: MARIADB_CLONE,
  }),
  open: openMariadb,
  sql: {
    createWrites:
      "create table if not exists writes(n bigint primary key, client text, at timestamp(3) default now(3))",
    write: `insert into writes(n, client) values (?, ?) returning @@port as server, ${TIMELINE}`,
    read: "select @@port as server, count(*) from writes",
    createProbe: "create table if not exists probe(member text, n bigint, at timestamp(3) default now(3))",
    probe: `insert into probe(member, n) values (?, ?) returning ${TIMELINE}`,
    createDirect: "create table if not exists direct(n bigint, at timestamp(3) default now(3))",
    direct: "insert into direct(n) values (?)",
  },
  isNotWritable: (error) => [READ_ONLY, NO_TABLE].includes((error as { errno?: number }).errno ?? 0),
};

/** An engine for the member's server; the caller must close it. */
export function createMariadbEngine(
  member: RealMember,
  software: ServerSoftware,
  probeTimeoutMs = PROBE_TIMEOUT_MS,
): Engine {
  return mariadbEngine({ ...buildEngineOptions(member, software, MARIADB_CLONE), probeTimeoutMs });
}

export function buildEngineOptions(
  member: RealMember,
  { binDirectory, account }: ServerSoftware,
  cloneCommand: string,
): BinlogOptions {
  return {
    dataDirectory: member.dataDirectory,
    binDirectory,
    socketDirectory: member.socketDirectory,
    listenHost: member.host,
    port: member.port,
    user: AGENT,
    replicationUser: REPLICATOR,
    passwordFile: null,
    applicationName: member.name,
    runAs: account,
    probeTimeoutMs: PROBE_TIMEOUT_MS,
    logFile: member.logFile,
    configFile: optionFilePath(member),
    rebuild: { command: cloneCommand, keepDirectory: join(dirname(member.dataDirectory), "kept") },
    log: pino({ level: "silent" }),
  };
}
