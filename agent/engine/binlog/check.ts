/** The server checks of `rex agent --check` that MariaDB and MySQL share. They change nothing on the server. */
import { join } from "node:path";
import { NO_DATA_CODES, NO_RESPONSE_CODES } from "#shared/domain/host-check.ts";
import { Deadline, isTimeout, withTimeout } from "../../os/deadline.ts";
import { runForOutput } from "../../os/programs.ts";
import {
  causedBy,
  failing,
  evaluateRequirements,
  toEngineCheck,
  getErrorMessage,
  type Requirement,
  type CheckFinding,
  warning,
  passing,
  SERVER_TIMED_OUT,
  type EngineCheck,
} from "../requirements.ts";
import { findUnmanagedSemiSync } from "./conditions/semi-sync.ts";
import { checkConditions } from "./conditions/watch.ts";
import {
  getErrorCode,
  type ConnectionTarget,
  isServerError,
  type Row,
  ServerConnection,
  columnText,
  type QueryFn,
} from "./connection/connection.ts";
import { readAccountOptions } from "./connection/option-file.ts";
import { selectTlsOptions, verifiesServerCert } from "./connection/tls.ts";
import type { CheckTargets, Dialect } from "./dialect.ts";
import { CHECK_QUERY_TIMEOUT_MS, queryLimitChecks } from "./limits.ts";
import type { BinlogOptions } from "./options.ts";
import { DATA_FILES } from "./rebuild/outside.ts";
import { findEmptiedTables, MAY_BE_EMPTY, formatNameList, formatTablesWith } from "./rebuild/tables.ts";
import { checkConnections } from "./replication/named-connections.ts";
import { replicaStatus } from "./replication/status.ts";
import { formatReplicaTlsLines, parseReplicaTls } from "./replication/tls-clause.ts";
import { readDefaults } from "./server/defaults.ts";
import { isWithoutTables, readMetadata } from "./server/metadata.ts";
import { evaluateServer, evaluateVersion, type EngineRequirements, type GlobalVariables } from "./support.ts";
import { listReplicationAccounts } from "./replication/acknowledgers.ts";
import { findModelRoute, MODEL_HOST } from "./replication/address-accounts.ts";

/**
 * Timeout for queries that list tables. With many tables `information_schema` is slow, and that must not time out the
 * whole check.
 */
const TABLE_QUERY_TIMEOUT_MS = 4_000;
const NO_SUCH_TABLE = 1_146;
const NO_SUCH_DATABASE = 1_049;
/**
 * The login errors that `offline_mode` and `require_secure_transport` cause. The checks of those variables print the
 * remedy.
 */
const REFUSED_BY_SETTING = new Set<unknown>([3_032, 3_159]);
const MAX_NAMED = 5;

/** The requirements that differ between MariaDB and MySQL. */
export interface EngineChecks {
  needs: EngineRequirements;
  /** The privileges that the agent's account needs. */
  rights: readonly string[];
  /** The privileges that the replication account needs to copy a server, in addition to `REPLICATION SLAVE`. */
  copyRights: readonly string[];
  /** The statements that create `interrex.service`. */
  serviceTable: readonly string[];
  /** The requirements for a host whose data directory is empty. */
  empty: readonly Requirement<FileCheckContext>[];
  running: readonly Requirement<ServerCheckContext>[];
}

export interface FileCheckContext {
  options: BinlogOptions;
  /** The options in the server's option files. */
  defaults: ReadonlyMap<string, string>;
}

export interface ServerCheckContext extends FileCheckContext {
  query: (sql: string, ms?: number) => Promise<Row[]>;
  engine: Dialect["engine"];
  own: EngineChecks;
  targets: CheckTargets;
  version: string;
  /** The row of `SHOW REPLICA STATUS`; undefined if the server has no upstream. */
  replica: Row | undefined;
}

export const SERVER_RESPONDS = {
  code: "server-answers",
  line: "server",
  must: "The server answers the agent.",
  setup: "stops",
  sameAs: NO_RESPONSE_CODES,
} as const;

/** These are checked first, because the queries of all other checks depend on the version and the privileges. */
export const PREREQUISITES: readonly Requirement<
  Pick<ServerCheckContext, "query" | "own" | "version"> & { variables: GlobalVariables | null }
>[] = [
  {
    code: "version",
    must: "The server has the variables and statements that the agent uses, and belongs to no other kind of cluster. An untried version warns.",
    evaluate: (server) => evaluateServer(server.own.needs, server),
  },
  {
    code: "rights-of-the-agent",
    line: "rights of the agent",
    must: "`server.user` has the privileges that the agent uses.",
    setup: "stops",
    sameAs: ["question-refused"],
    evaluate: async ({ query, own }) => {
      const missing = await findMissingPrivileges(query, own.rights);
      if (missing.length === 0) return passing("all that it needs");
      return failing(`it lacks ${missing.join(", ")}`, await buildGrantRemedy(query, missing));
    },
  },
];

export const EMPTY_DATA_DIRECTORY: Requirement<FileCheckContext> = {
  code: "data-directory",
  line: "data directory",
  must: "The data directory is not empty.",
  sameAs: NO_DATA_CODES,
  evaluate: ({ options: { applicationName, dataDirectory } }) =>
    failing(
      `${dataDirectory} is empty, and is filled by a copy of another member`,
      `when the agent runs: rex datasource ${applicationName} provision`,
    ),
};

/** A host without data has no running server, so the version is read from the server's executable. */
export const PROGRAM_VERSION: Requirement<{ options: BinlogOptions; own: EngineChecks; program: string }> = {
  code: "version",
  must: "The server's program is not too old. An untried version warns.",
  async evaluate({ options, own, program }) {
    const command = { file: join(options.binDirectory, program), args: ["--no-defaults", "--version"] };
    const output = await runForOutput(command, { timeoutMs: CHECK_QUERY_TIMEOUT_MS, cwd: "/" });
    const verdict = evaluateVersion(own.needs, /Ver (\S+)/.exec(output)?.[1] ?? output.trim(), output);
    return verdict.level === "ok" ? [] : verdict;
  },
};

export const LOG_BIN_CONFIGURED = {
  code: "log-bin",
  line: "log_bin",
  must: "The option files have the server log what it replicates.",
  sameAs: ["log-incomplete"],
} as const;

export const RUNNING_SERVER_REQUIREMENTS: readonly Requirement<ServerCheckContext>[] = [
  DATA_FILES,
  {
    code: "interrex-service",
    line: "interrex.service",
    must: "The table `interrex.service` names the dataservice.",
    setup: "meets",
    evaluate: checkServiceTable,
  },
  {
    code: "upstreams",
    must: "The server has one replication connection at most, and that has no name.",
    setup: "stops",
    evaluate: ({ query, engine }) => checkConnections(query, engine),
  },
  {
    code: "own-semi-sync",
    line: "semi-synchronous replication",
    must: "Commits do not wait for replicas in an asynchronous dataservice.",
    evaluate: checkSemiSync,
  },
  {
    code: "tls-between-the-servers",
    line: "TLS between the servers",
    must: "If the server replicates with TLS, `server.password_file` says so.",
    evaluate: checkTls,
  },
  {
    code: "replication-account",
    line: "replication account",
    must: "`server.replication_user` can log in at the server's port, replicate and copy.",
    sameAs: ["replication-refused"],
    evaluate: checkReplicationAccount,
  },
  {
    code: "tables-without-keys",
    line: "tables without a key",
    must: "Each table has a primary key, or a unique key without NULLs.",
    evaluate: (server) => checkKeys(server).catch((error: unknown) => warning(`not known: ${getErrorMessage(error)}`)),
  },
  {
    code: "tables-without-transactions",
    line: "tables without transactions",
    // The check only warns, because an existing dataservice with such tables must keep running. Setup refuses to create
    // a new one with them.
    must: "All tables use InnoDB.",
    setup: "stops",
    evaluate: (server) =>
      checkStorageEngines(server).catch((error: unknown) => warning(`not known: ${getErrorMessage(error)}`)),
  },
];

/** Runs all checks, and returns one result for each line of output. Spec: FOUND-5 */
export async function checkServer(
  options: BinlogOptions,
  targets: CheckTargets,
  { dialect, own }: { dialect: Dialect; own: EngineChecks },
): Promise<EngineCheck[]> {
  const read = () =>
    withTimeout(
      readDefaults(options, new Deadline(2 * CHECK_QUERY_TIMEOUT_MS), dialect.program.name),
      CHECK_QUERY_TIMEOUT_MS,
      "its option files",
    );
  if (isWithoutTables(options.dataDirectory)) {
    const files = { options, own, program: dialect.program.name, defaults: await read() };
    return evaluateRequirements<typeof files>(
      [EMPTY_DATA_DIRECTORY, PROGRAM_VERSION, ...own.empty, DATA_FILES],
      files,
      failing,
    );
  }
  const { limits, variables } = await queryLimitChecks(targets);
  using connection = new ServerConnection(targets.own);
  const query = (sql: string, ms = CHECK_QUERY_TIMEOUT_MS) => connection.query(sql, ms);
  let first: EngineCheck[] = [];
  try {
    const version = columnText(
      (await connection.queryOne("SELECT @@version AS value", CHECK_QUERY_TIMEOUT_MS))["value"],
    );
    first = await evaluateRequirements(PREREQUISITES, { query, own, version, variables }, failing);
    const [defaults, replica] = [await read(), await replicaStatus(query)];
    const server = { query, engine: dialect.engine, own, options, targets, version, defaults, replica };
    const lines = [...first, ...limits];
    // The checks run one at a time, because they share the connection and each query has its own timeout.
    for (const row of own.running) lines.push(...(await evaluateRequirements([row], server, failing)));
    lines.push(...(await checkConditions(query, dialect, options)));
    for (const row of RUNNING_SERVER_REQUIREMENTS) lines.push(...(await evaluateRequirements([row], server, failing)));
    return lines;
  } catch (error) {
    const found = `${options.user} cannot ask the server: ${getErrorMessage(error)}`;
    const remedy = isTimeout(error)
      ? SERVER_TIMED_OUT.remedy
      : `start the server, or correct server.user, or write the lines [${options.user}] and password = PASSWORD to ${options.passwordFile ?? "server.password_file"}`;
    return [
      ...limits,
      first.find(({ ok }) => !ok) ?? toEngineCheck(SERVER_RESPONDS, causedBy(error, failing(found, remedy))),
    ];
  }
}

async function checkServiceTable({ query, own }: ServerCheckContext): Promise<CheckFinding> {
  const remedy = `run this on the primary: ${own.serviceTable.join("; ")}`;
  try {
    const rows = await query("SELECT id FROM interrex.service");
    return rows.length === 1 ? passing(`dataservice ${String(rows[0]?.["id"])}`) : failing("it has no row", remedy);
  } catch (error) {
    if (getErrorCode(error) !== NO_SUCH_TABLE && getErrorCode(error) !== NO_SUCH_DATABASE) throw error;
    return failing("the table is missing: it identifies the dataservice", remedy);
  }
}

/**
 * Returns those of `rights` that the current account does not have on `*.*`, either directly or through an active role.
 */
export async function findMissingPrivileges(query: QueryFn, rights: readonly string[]): Promise<string[]> {
  const own = await query(
    "SELECT privilege_type AS name FROM information_schema.user_privileges WHERE grantee = CONCAT('''', REPLACE(CURRENT_USER(), '@', '''@'''), '''')",
  );
  const shown = (await query("SHOW GRANTS")).flatMap(
    (row) => /^GRANT (.+?) ON \*\.\* TO /.exec(columnText(Object.values(row)[0]))?.[1]?.split(/, ?/) ?? [],
  );
  const granted = new Set([...own.map((row) => columnText(row["name"])), ...shown]);
  return granted.has("ALL PRIVILEGES") ? [] : rights.filter((right) => !granted.has(right));
}

/** Returns a remedy with the GRANT statement for the current account, including the host part that matched at login. */
export async function buildGrantRemedy(query: QueryFn, rights: readonly string[], on = "*.*"): Promise<string> {
  const [row = {}] = await query(
    `SELECT CONCAT(QUOTE(REGEXP_REPLACE(CURRENT_USER(), '@[^@]*$', '')), '@', QUOTE(SUBSTRING_INDEX(CURRENT_USER(), '@', -1))) AS account`,
  );
  return `on the primary: GRANT ${rights.join(", ")} ON ${on} TO ${String(row["account"])}`;
}

/**
 * Warns about tables that do not use InnoDB.
 *
 * That includes MEMORY tables. A restart empties them, and when such a table is first read, a replica logs the emptying
 * under a GTID of its own. The agent could avoid that GTID by opening the tables first with logging off, but the next
 * replicated DELETE of a lost row would still stop replication.
 */
async function checkStorageEngines({ query: queryWithin, engine }: ServerCheckContext): Promise<CheckFinding> {
  const query = (sql: string) => queryWithin(sql, TABLE_QUERY_TIMEOUT_MS);
  const rows = await query(
    `SELECT CONCAT(table_schema, '.', table_name) AS name FROM information_schema.tables
     WHERE table_type IN ('BASE TABLE', 'SYSTEM VERSIONED') AND engine <> 'InnoDB'
       AND table_schema NOT IN ('mysql', 'sys', 'performance_schema', 'information_schema') LIMIT ${MAX_NAMED}`,
  );
  if (rows.length === 0) return passing("none");
  const names = rows.map((row) => String(row["name"]));
  const found = `after a crash, and MEMORY tables after each restart, they can differ on each member: ${names.join(", ")}`;
  const emptied = formatTablesWith("lost", await findEmptiedTables(query, engine, true));
  const refused = `. Backups and copies are refused, as they would lack the rows of ${formatNameList(emptied)}, unless a table's comment says '${MAY_BE_EMPTY}'`;
  return warning(emptied.length === 0 ? found : found + refused, "ALTER TABLE ... ENGINE=InnoDB");
}

/**
 * Warns about tables without a primary key or a unique key on NOT NULL columns. A replica scans such a table for each
 * changed row. That delays a failover, because the successor must apply everything before it accepts writes.
 */
async function checkKeys({ query }: ServerCheckContext): Promise<CheckFinding> {
  const userSchemas = "table_schema NOT IN ('mysql', 'sys', 'performance_schema', 'information_schema', 'interrex')";
  const name = "CONCAT(table_schema, '.', table_name) AS name";
  // MariaDB would join these two views in quadratic time, so they are queried separately. Tables of other storage
  // engines have their own check.
  const keyed = await query(
    `SELECT ${name} FROM information_schema.statistics WHERE ${userSchemas} AND non_unique = 0
     GROUP BY table_schema, table_name, index_name HAVING MAX(nullable) = ''`,
    TABLE_QUERY_TIMEOUT_MS,
  );
  const tables = await query(
    `SELECT ${name} FROM information_schema.tables WHERE ${userSchemas} AND engine = 'InnoDB' AND table_type <> 'SEQUENCE'
     ORDER BY data_length DESC, name`,
    TABLE_QUERY_TIMEOUT_MS,
  );
  const withKey = new Set(keyed.map((row) => columnText(row["name"])));
  const names = tables.map((row) => columnText(row["name"])).filter((table) => !withKey.has(table));
  if (names.length === 0) return passing("none");
  const more = names.length > MAX_NAMED ? ` and ${names.length - MAX_NAMED} more` : "";
  return warning(
    `a large UPDATE or DELETE there can delay replicas and a failover by minutes: ${names.slice(0, MAX_NAMED).join(", ")}${more}`,
    "ALTER TABLE ... ADD PRIMARY KEY (...)",
  );
}

/**
 * Fails if an operator has enabled semi-synchronous replication in an asynchronous dataservice. That cannot work,
 * because members acknowledge commits only in a synchronous dataservice.
 */
async function checkSemiSync({ query, options, targets }: ServerCheckContext): Promise<CheckFinding> {
  const problem = readMetadata(options.dataDirectory).awaited > 0 ? null : await findUnmanagedSemiSync(query);
  if (problem === null || (await targets.among)?.durability !== "async") return passing("as the dataservice says");
  const [variable, k] = problem.names ?? [];
  return failing(
    `${problem.detail}, but the dataservice is asynchronous: replicas that Interrex manages do not acknowledge commits`,
    `to keep commits synchronous: rex set durability sync ${k}. Otherwise: SET GLOBAL ${variable} = 0`,
  );
}

/**
 * Fails if this replica uses TLS options that the password file does not contain. A promotion discards the server's
 * replication settings, so it would later replicate without those options.
 */
function checkTls({
  replica,
  version,
  options: { passwordFile, replicationUser, keys },
}: ServerCheckContext): CheckFinding {
  const lines = formatReplicaTlsLines(replica, version);
  const isWritten = selectTlsOptions(readAccountOptions(passwordFile, replicationUser)) !== null;
  if (isWritten) return passing("as server.password_file says");
  if (lines.length === 0) return describeOwnTls(replica, keys);
  const remedy = `write to the group [${replicationUser}] of server.password_file, a line each: ${lines.join(", ")}`;
  return failing("this replica uses it, and would not after a failover", remedy);
}

/** Describes the options that the agent has chosen. Spec: TLS-6 */
function describeOwnTls(replica: Row | undefined, keys: BinlogOptions["keys"]): CheckFinding {
  const tls = parseReplicaTls(replica);
  if (tls === null) return passing(replica ? "none" : "the replicas' agents choose it");
  if (tls.has("ssl-ca") || verifiesServerCert(tls)) return passing("encrypted and verified");
  const upstream = { host: columnText(replica?.["Master_Host"]), port: Number(replica?.["Master_Port"]) };
  if (!keys?.find(upstream)?.hash) return passing("encrypted, and verified once the primary's agent reports its key");
  return warning(
    "encrypted, but this replica does not verify its primary",
    "renew the primary's certificate if it expires within a day, and give its issuers, up to the root, in ssl_ca there",
  );
}

export const REPLICATION_PRIVILEGE = "REPLICATION SLAVE";

async function checkReplicationAccount({
  targets: { replicator: target },
  options,
  own,
  replica,
  query: queryAsAgent,
}: ServerCheckContext): Promise<CheckFinding> {
  // The account for this host's address is the agent's copy of the model, and the agent may not run yet.
  const accounts = await listReplicationAccounts(queryAsAgent, target.user).catch(() => []);
  const route = await findModelRoute(queryAsAgent);
  // This is the host's own server, whose key may be newer than the stored one.
  using connection = new ServerConnection({
    ...target,
    at: accounts.some(({ host }) => host === MODEL_HOST) ? route.at : target.at,
    tls: () => target.tls?.() ?? route.tls?.() ?? null,
    guard: undefined,
  });
  const query = (sql: string) => connection.query(sql, CHECK_QUERY_TIMEOUT_MS);
  try {
    const missing = await findMissingPrivileges(query, [REPLICATION_PRIVILEGE, ...own.copyRights]);
    if (missing.length === 0) return passing(target.user);
    const remedy = await buildGrantRemedy(query, missing);
    return missing.includes(REPLICATION_PRIVILEGE)
      ? failing(`${target.user} may not replicate`, remedy)
      : warning(`${target.user} may not copy this server, so no other member can be rebuilt from it`, remedy);
  } catch (error) {
    const found = `${target.user} cannot log in at the server's port: ${getErrorMessage(error)}`;
    if (REFUSED_BY_SETTING.has(getErrorCode(error))) return failing(found);
    if (isTimeout(error)) return causedBy(error, failing(found, SERVER_TIMED_OUT.remedy));
    const delayS = Number(replica?.["SQL_Delay"] ?? 0);
    if (replica && delayS > 0 && isServerError(error) && (await canLogInToUpstream(target, replica, options)))
      return warning(
        `${target.user} logs in on the primary, and not here yet: this replica applies changes with a delay of ${delayS} s`,
      );
    return failing(
      found,
      `write its password to the group [${target.user}] of server.password_file, in quotes; if there is no such account, create it on the primary`,
    );
  }
}

function canLogInToUpstream(target: ConnectionTarget, replica: Row, { keys }: BinlogOptions): Promise<boolean> {
  const at = { host: columnText(replica["Master_Host"]), port: Number(replica["Master_Port"]) };
  const connection = new ServerConnection({ ...target, at, guard: keys?.guard(at) });
  return connection
    .query("DO 1", CHECK_QUERY_TIMEOUT_MS)
    .then(
      () => true,
      () => false,
    )
    .finally(() => connection.discard());
}
