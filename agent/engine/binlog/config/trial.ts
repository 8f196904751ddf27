/**
 * Tests new settings on a scratch server: a temporary, empty server that also gets the host's own options. Sizes and
 * paths are not tested here, but on the first replica that gets the change. The same applies to encryption keys, and to
 * the variables of plugins that are installed only in the real data. Spec: APPLY-3
 */
import { randomBytes } from "node:crypto";
import { existsSync } from "node:fs";
import { dirname, join } from "node:path";
import type { TaskCode } from "#shared/domain/task-codes.ts";
import { createConnection } from "mysql2/promise";
import { withTimeout } from "../../../os/deadline.ts";
import type { Scratch } from "../../config/scratch.ts";
import { Refusal } from "../../refusal.ts";
import {
  getErrorCode,
  type ConnectionTarget,
  quoteIdentifier,
  isServerError,
  ServerConnection,
} from "../connection/connection.ts";
import { limitChecks } from "../limits.ts";
import type { Option } from "./files.ts";
import {
  QUERY_TIMEOUT_MS,
  formatOptionFile,
  serverProgramPath,
  type ConfiguredServer,
  type VariableValues,
  readGlobalVariables,
} from "./values.ts";

/** ER_INCORRECT_GLOBAL_LOCAL_VAR */
export const READ_ONLY_VARIABLE = 1_238;

/**
 * Overrides that keep the scratch server small. The server still validates the values that its option file has for
 * them.
 */
export const SMALL_SERVER_OPTIONS = {
  innodb_buffer_pool_size: "32M",
  innodb_buffer_pool_size_max: "32M",
  innodb_buffer_pool_instances: "1",
  innodb_log_file_size: "16M",
  innodb_redo_log_capacity: "16M",
  innodb_log_buffer_size: "8M",
  innodb_dedicated_server: "0",
  innodb_use_native_aio: "0",
  key_buffer_size: "1M",
  aria_pagecache_buffer_size: "4M",
  query_cache_size: "0",
  performance_schema: "0",
  large_pages: "0",
  memlock: "0",
  default_time_zone: "SYSTEM",
};

/** Generating these keys takes seconds, and connections over a Unix socket do not need them. */
const KEY_GENERATION_OPTIONS = [
  "auto_generate_certs",
  "sha256_password_auto_generate_rsa_keys",
  "caching_sha2_password_auto_generate_rsa_keys",
];

/** A typical workload of an application, run with the session defaults that the new settings give. */
const WORKLOAD_SQL = [
  "CREATE TABLE tried (id INT PRIMARY KEY, at DATETIME, note VARCHAR(100))",
  `INSERT INTO tried VALUES ${Array.from({ length: 200 }, (_, id) => `(${id}, NOW(), REPEAT('x', 100))`).join()}`,
  "UPDATE tried SET note = at WHERE id < 100",
  "COMMIT",
  "SELECT a.note, COUNT(*) FROM tried a JOIN tried b ON a.id = b.id GROUP BY a.note ORDER BY 2",
];

export interface TrialResult {
  variables: VariableValues;
  /** Whether the variable can be set while the server runs. */
  isDynamic: (name: string) => Promise<boolean>;
}

interface TrialSetup {
  /** The options that say where the server finds its plugins, messages and character sets. */
  parts: Option[];
  options: Option[];
  /** The options that the server's executable knows. */
  known: VariableValues;
  /** The logins of the real server. */
  own: ConnectionTarget;
  replicator: ConnectionTarget;
}

/**
 * Starts a scratch server with the options of `setup`, and checks that an application and a replica can work with it.
 * Then calls `use` while that server still runs. Throws the Refusal `does-not-start`, `login-fails`, `session-fails`,
 * `harmful-value` or `trial-failed`.
 */
export async function withTrial<T>(
  server: ConfiguredServer,
  scratch: Scratch,
  setup: TrialSetup,
  use: (tried: TrialResult) => Promise<T>,
): Promise<T> {
  const { home } = scratch;
  const socketPath = join(home, "s");
  const small = [...Object.entries(SMALL_SERVER_OPTIONS), ...KEY_GENERATION_OPTIONS.map((name) => [name, "0"])].map(
    ([name, value]) => `--loose_${name}=${value}`,
  );
  const directoryArgs = [`--datadir=${join(home, "data")}`, `--tmpdir=${home}`, ...small];
  const parts = setup.parts
    .filter(([name]) => !name.startsWith("plugin-load"))
    .map(([name, value]) => `--${name}=${value}`);
  const initialised = await scratch.run(buildInitCommand(server, [...parts, ...directoryArgs]));
  if (!initialised.ok) throw scratch.failure("trial-failed", "no scratch server could be made", initialised);
  const exited = scratch.run([
    serverProgramPath(server),
    `--defaults-file=${scratch.write("server.cnf", formatOptionFile([...setup.parts, ...setup.options], setup.known))}`,
    ...directoryArgs,
    ...server.dialect.program.args,
    ...["read-only=0", "loose-super-read-only=0", "log-bin=binlog", "server-id=1", "skip-networking"].map(
      (each) => `--${each}`,
    ),
    ...[`socket=${socketPath}`, `pid-file=${join(home, "pid")}`, `secure-file-priv=${home}`].map((each) => `--${each}`),
  ]);
  const own = { at: { socketPath }, user: "root", password: () => "" };
  using connection = new ServerConnection(own);
  await scratch.waitUntilReady(exited, () =>
    connection.query("SELECT 1", QUERY_TIMEOUT_MS).then(
      () => true,
      (error: Error) => (isServerError(error) ? refuseWith("login-fails", "the agent cannot log in")(error) : false),
    ),
  );
  const variables = await readGlobalVariables(connection);
  await assertWithinLimits(own, setup);
  await workAsApplication(connection, socketPath);
  await streamAsReplica(own);
  const isDynamic = (name: string) =>
    connection.query(`SET GLOBAL ${variableSql(name)} = @@global.${variableSql(name)}`, QUERY_TIMEOUT_MS).then(
      () => true,
      (error: unknown) => getErrorCode(error) !== READ_ONLY_VARIABLE,
    );
  return await use({ variables, isDynamic });
}

export function variableSql(name: string): string {
  return name.split(".").map(quoteIdentifier).join(".");
}

function buildInitCommand(server: ConfiguredServer, options: string[]): string[] {
  if (server.dialect.engine === "mysql")
    return [serverProgramPath(server), "--no-defaults", ...options, "--skip-log-bin", "--initialize-insecure"];
  const base = dirname(server.options.binDirectory);
  const script = ["bin", "scripts"]
    .map((each) => join(base, each, "mariadb-install-db"))
    .find((path) => existsSync(path));
  const installArgs = ["--auth-root-authentication-method=normal", "--skip-test-db", "--skip-name-resolve"];
  return [script ?? "mariadb-install-db", "--no-defaults", `--basedir=${base}`, ...options, ...installArgs];
}

function refuseWith(code: TaskCode, what: string): (error: Error) => never {
  return (error) => {
    throw new Refusal(code, `with it ${what}: ${error.message}`);
  };
}

/**
 * Runs the variable checks of `rex agent --check` on the scratch server. Checks that the real server already fails are
 * ignored.
 */
async function assertWithinLimits(scratch: ConnectionTarget, { own, replicator }: TrialSetup): Promise<void> {
  const ignored = new Set([
    "skip_networking",
    ...(await limitChecks({ own, replicator })).flatMap(({ name, ok }) => (ok ? [] : name)),
  ]);
  const broken = (await limitChecks({ own: scratch, replicator })).find(({ name, ok }) => !ok && !ignored.has(name));
  if (broken) throw new Refusal("harmful-value", `${broken.name}: ${broken.found}`);
}

async function workAsApplication(administrator: ServerConnection, socketPath: string): Promise<void> {
  // The prefix has every character class that a password policy may require.
  const password = `aA1-${randomBytes(24).toString("hex")}`;
  const account = [
    "CREATE DATABASE tried",
    `CREATE USER tried@localhost IDENTIFIED BY '${password}'`,
    "GRANT ALL ON tried.* TO tried@localhost",
  ];
  for (const sql of account)
    await administrator.query(sql, QUERY_TIMEOUT_MS).catch(refuseWith("session-fails", "no account can be made"));
  const login = { socketPath, user: "tried", password, database: "tried", connectTimeout: QUERY_TIMEOUT_MS };
  const session = await createConnection(login).catch(refuseWith("login-fails", "an application cannot log in"));
  session.on("error", () => {});
  try {
    for (const sql of WORKLOAD_SQL)
      await withTimeout(session.query(sql), QUERY_TIMEOUT_MS, "the server").catch(
        refuseWith("session-fails", "an application cannot work"),
      );
  } finally {
    session.destroy();
  }
}

async function streamAsReplica(target: ConnectionTarget): Promise<void> {
  using connection = new ServerConnection(target);
  try {
    await connection.query(
      "SET @master_binlog_checksum = @@global.binlog_checksum, @source_binlog_checksum = @@global.binlog_checksum",
    );
    await connection.requestBinlog({ file: "binlog.000001", position: 4, serverId: 2 }, QUERY_TIMEOUT_MS);
  } catch (error) {
    refuseWith("session-fails", "a replica cannot stream")(error as Error);
  }
}
