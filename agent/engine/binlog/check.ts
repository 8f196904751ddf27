/** The server checks of `rex agent --check` that MariaDB and MySQL share. They change nothing on the server. */
import { join } from "node:path";
import { NO_DATA, UNANSWERED } from "#shared/domain/host-check.ts";
import { Deadline, isTimeout, within } from "../../os/deadline.ts";
import { outputOf } from "../../os/programs.ts";
import {
  causedBy,
  failing,
  judge,
  lineOf,
  messageOf,
  type Requirement,
  type Verdict,
  warning,
  well,
  SERVER_TIMED_OUT,
  type EngineCheck,
} from "../requirements.ts";
import { ownSemiSyncTrouble } from "./conditions/semi-sync.ts";
import { checkConditions } from "./conditions/watch.ts";
import {
  codeOf,
  type ConnectionTarget,
  isServerRefusal,
  type Row,
  ServerConnection,
  textOf,
  type Ask,
} from "./connection/connection.ts";
import { optionsOf } from "./connection/option-file.ts";
import { tlsIn } from "./connection/tls.ts";
import type { CheckTargets, Dialect } from "./dialect.ts";
import { ANSWER_MS, askLimits } from "./limits.ts";
import type { BinlogOptions } from "./options.ts";
import { DATA_FILES } from "./rebuild/outside.ts";
import { emptiedTables, MAY_BE_EMPTY, named, tablesWith } from "./rebuild/tables.ts";
import { checkConnections } from "./replication/named-connections.ts";
import { replicaStatus } from "./replication/status.ts";
import { linesOfReplica } from "./replication/tls-clause.ts";
import { readDefaults } from "./server/defaults.ts";
import { isWithoutTables, readMetadata } from "./server/metadata.ts";
import { judgeServer, judgeVersion, type Needs, type Variables } from "./support.ts";

/**
 * Timeout for queries that list tables. With many tables `information_schema` is slow, and that must not time out the
 * whole check.
 */
const TABLES_MS = 4_000;
const NO_SUCH_TABLE = 1_146;
const NO_SUCH_DATABASE = 1_049;
/**
 * The login errors that `offline_mode` and `require_secure_transport` cause. The checks of those variables print the
 * remedy.
 */
const REFUSED_BY_SETTING = new Set<unknown>([3_032, 3_159]);
const MAX_NAMED = 5;

/** The requirements that differ between MariaDB and MySQL. */
export interface OwnChecks {
  needs: Needs;
  /** The privileges that the agent's account needs. */
  rights: readonly string[];
  /** The privileges that the replication account needs to copy a server, in addition to `REPLICATION SLAVE`. */
  copyRights: readonly string[];
  /** The statements that create `interrex.service`. */
  serviceTable: readonly string[];
  /** The requirements for a host whose data directory is empty. */
  empty: readonly Requirement<Files>[];
  running: readonly Requirement<Checked>[];
}

export interface Files {
  options: BinlogOptions;
  /** The options in the server's option files. */
  defaults: ReadonlyMap<string, string>;
}

export interface Checked extends Files {
  ask: (sql: string, ms?: number) => Promise<Row[]>;
  engine: Dialect["engine"];
  own: OwnChecks;
  targets: CheckTargets;
  version: string;
  /** The row of `SHOW REPLICA STATUS`; undefined if the server has no upstream. */
  replica: Row | undefined;
}

export const ANSWERS = {
  code: "server-answers",
  line: "server",
  must: "The server answers the agent.",
  setup: "stops",
  sameAs: UNANSWERED,
} as const;

/** These are checked first, because the queries of all other checks depend on the version and the privileges. */
export const FIRST: readonly Requirement<Pick<Checked, "ask" | "own" | "version"> & { variables: Variables | null }>[] =
  [
    {
      code: "version",
      must: "The server has the variables and statements that the agent uses, and belongs to no other kind of cluster. An untried version warns.",
      judge: (server) => judgeServer(server.own.needs, server),
    },
    {
      code: "rights-of-the-agent",
      line: "rights of the agent",
      must: "`server.user` has the privileges that the agent uses.",
      setup: "stops",
      judge: async ({ ask, own }) => {
        const missing = await lacking(ask, own.rights);
        if (missing.length === 0) return well("all that it needs");
        return failing(`it lacks ${missing.join(", ")}`, await grant(ask, missing));
      },
    },
  ];

export const EMPTY: Requirement<Files> = {
  code: "data-directory",
  line: "data directory",
  must: "The data directory is not empty.",
  sameAs: NO_DATA,
  judge: ({ options: { applicationName, dataDirectory } }) =>
    failing(
      `${dataDirectory} is empty, and is filled by a copy of another member`,
      `when the agent runs: rex datasource ${applicationName} provision`,
    ),
};

/** A host without data has no running server, so the version is read from the server's executable. */
export const PROGRAM: Requirement<{ options: BinlogOptions; own: OwnChecks; program: string }> = {
  code: "version",
  must: "The server's program is not too old. An untried version warns.",
  async judge({ options, own, program }) {
    const command = { file: join(options.binDirectory, program), args: ["--no-defaults", "--version"] };
    const said = await outputOf(command, { timeoutMs: ANSWER_MS, cwd: "/" });
    const verdict = judgeVersion(own.needs, /Ver (\S+)/.exec(said)?.[1] ?? said.trim(), said);
    return verdict.level === "ok" ? [] : verdict;
  },
};

export const WILL_LOG = {
  code: "log-bin",
  line: "log_bin",
  must: "The option files have the server log what it replicates.",
  sameAs: ["log-incomplete"],
};

export const RUNNING: readonly Requirement<Checked>[] = [
  DATA_FILES,
  {
    code: "interrex-service",
    line: "interrex.service",
    must: "The table `interrex.service` names the dataservice.",
    setup: "meets",
    judge: checkServiceTable,
  },
  {
    code: "upstreams",
    must: "The server has one replication connection at most, and that has no name.",
    setup: "stops",
    judge: ({ ask, engine }) => checkConnections(ask, engine),
  },
  {
    code: "own-semi-sync",
    line: "semi-synchronous replication",
    must: "Commits do not wait for replicas in an asynchronous dataservice.",
    judge: checkSemiSync,
  },
  {
    code: "tls-between-the-servers",
    line: "TLS between the servers",
    must: "If the server replicates with TLS, `server.password_file` says so.",
    judge: checkTls,
  },
  {
    code: "replication-account",
    line: "replication account",
    must: "`server.replication_user` can log in at the server's port, replicate and copy.",
    judge: checkReplicator,
  },
  {
    code: "tables-without-keys",
    line: "tables without a key",
    must: "Each table has a primary key, or a unique key without NULLs.",
    judge: (server) => checkKeys(server).catch((error: unknown) => warning(`not known: ${messageOf(error)}`)),
  },
  {
    code: "tables-without-transactions",
    line: "tables without transactions",
    // The check only warns, because an existing dataservice with such tables must keep running. Setup refuses to create
    // a new one with them.
    must: "All tables use InnoDB.",
    setup: "stops",
    judge: (server) => checkTables(server).catch((error: unknown) => warning(`not known: ${messageOf(error)}`)),
  },
];

/** Runs all checks, and returns one result for each line of output. Spec: FOUND-5 */
export async function checkServer(
  options: BinlogOptions,
  targets: CheckTargets,
  { dialect, own }: { dialect: Dialect; own: OwnChecks },
): Promise<EngineCheck[]> {
  const read = () =>
    within(readDefaults(options, new Deadline(2 * ANSWER_MS), dialect.program.name), ANSWER_MS, "its option files");
  if (isWithoutTables(options.dataDirectory)) {
    const files = { options, own, program: dialect.program.name, defaults: await read() };
    return judge<typeof files>([EMPTY, PROGRAM, ...own.empty, DATA_FILES], files, failing);
  }
  const { limits, variables } = await askLimits(targets);
  const connection = new ServerConnection(targets.own);
  const ask = (sql: string, ms = ANSWER_MS) => connection.ask(sql, ms);
  let first: EngineCheck[] = [];
  try {
    const version = textOf((await connection.askOne("SELECT @@version AS value", ANSWER_MS))["value"]);
    first = await judge(FIRST, { ask, own, version, variables }, failing);
    const [defaults, replica] = [await read(), await replicaStatus(ask)];
    const server = { ask, engine: dialect.engine, own, options, targets, version, defaults, replica };
    const lines = [...first, ...limits];
    // The checks run one at a time, because they share the connection and each query has its own timeout.
    for (const row of own.running) lines.push(...(await judge([row], server, failing)));
    lines.push(...(await checkConditions(ask, dialect, options)));
    for (const row of RUNNING) lines.push(...(await judge([row], server, failing)));
    return lines;
  } catch (error) {
    const found = `${options.user} cannot ask the server: ${messageOf(error)}`;
    const remedy = isTimeout(error)
      ? SERVER_TIMED_OUT.remedy
      : "start the server, or correct server.user and server.password_file";
    return [...limits, first.find(({ ok }) => !ok) ?? lineOf(ANSWERS, causedBy(error, failing(found, remedy)))];
  } finally {
    connection.discard();
  }
}

async function checkServiceTable({ ask, own }: Checked): Promise<Verdict> {
  const remedy = `run this on the primary: ${own.serviceTable.join("; ")}`;
  try {
    const rows = await ask("SELECT id FROM interrex.service");
    return rows.length === 1 ? well(`dataservice ${String(rows[0]?.["id"])}`) : failing("it has no row", remedy);
  } catch (error) {
    if (codeOf(error) !== NO_SUCH_TABLE && codeOf(error) !== NO_SUCH_DATABASE) throw error;
    return failing("the table is missing: it identifies the dataservice", remedy);
  }
}

/**
 * Returns those of `rights` that the current account does not have on `*.*`, either directly or through an active role.
 */
async function lacking(ask: Ask, rights: readonly string[]): Promise<string[]> {
  const own = await ask(
    "SELECT privilege_type AS name FROM information_schema.user_privileges WHERE grantee = CONCAT('''', REPLACE(CURRENT_USER(), '@', '''@'''), '''')",
  );
  const shown = (await ask("SHOW GRANTS")).flatMap(
    (row) => /^GRANT (.+?) ON \*\.\* TO /.exec(textOf(Object.values(row)[0]))?.[1]?.split(/, ?/) ?? [],
  );
  const had = new Set([...own.map((row) => textOf(row["name"])), ...shown]);
  return had.has("ALL PRIVILEGES") ? [] : rights.filter((right) => !had.has(right));
}

/** Returns a remedy with the GRANT statement for the current account, including the host part that matched at login. */
export async function grant(ask: Ask, rights: readonly string[], on = "*.*"): Promise<string> {
  const [row = {}] = await ask(
    `SELECT CONCAT(QUOTE(REGEXP_REPLACE(CURRENT_USER(), '@[^@]*$', '')), '@', QUOTE(SUBSTRING_INDEX(CURRENT_USER(), '@', -1))) AS account`,
  );
  return `on the primary: GRANT ${rights.join(", ")} ON ${on} TO ${String(row["account"])}`;
}

/**
 * Warns about tables that do not use InnoDB, including MEMORY tables. A restart empties those on a replica, which logs
 * that under a GTID of its own when the table is first read. It would not help if the agent opened them first with
 * logging off: the next DELETE of a lost row would still stop replication.
 */
async function checkTables({ ask: askWithin, engine }: Checked): Promise<Verdict> {
  const ask = (sql: string) => askWithin(sql, TABLES_MS);
  const rows = await ask(
    `SELECT CONCAT(table_schema, '.', table_name) AS name FROM information_schema.tables
     WHERE table_type IN ('BASE TABLE', 'SYSTEM VERSIONED') AND engine <> 'InnoDB'
       AND table_schema NOT IN ('mysql', 'sys', 'performance_schema', 'information_schema') LIMIT ${MAX_NAMED}`,
  );
  if (rows.length === 0) return well("none");
  const names = rows.map((row) => String(row["name"]));
  const found = `after a crash, and MEMORY tables after each restart, they can differ on each member: ${names.join(", ")}`;
  const emptied = tablesWith("lost", await emptiedTables(ask, engine, true));
  const refused = `. Backups and copies are refused, as they would lack the rows of ${named(emptied)}, unless a table's comment says '${MAY_BE_EMPTY}'`;
  return warning(emptied.length === 0 ? found : found + refused, "ALTER TABLE ... ENGINE=InnoDB");
}

/**
 * Without a key, a replica scans the table for each changed row. That delays a failover, because the successor must
 * apply everything before it accepts writes.
 */
async function checkKeys({ ask }: Checked): Promise<Verdict> {
  const ofUsers = "table_schema NOT IN ('mysql', 'sys', 'performance_schema', 'information_schema', 'interrex')";
  const name = "CONCAT(table_schema, '.', table_name) AS name";
  // MariaDB would join these two views in quadratic time, so they are queried separately. Tables of other storage
  // engines have their own check.
  const keyed = await ask(
    `SELECT ${name} FROM information_schema.statistics WHERE ${ofUsers} AND non_unique = 0
     GROUP BY table_schema, table_name, index_name HAVING MAX(nullable) = ''`,
    TABLES_MS,
  );
  const tables = await ask(
    `SELECT ${name} FROM information_schema.tables WHERE ${ofUsers} AND engine = 'InnoDB' AND table_type <> 'SEQUENCE'
     ORDER BY data_length DESC, name`,
    TABLES_MS,
  );
  const withKey = new Set(keyed.map((row) => textOf(row["name"])));
  const names = tables.map((row) => textOf(row["name"])).filter((table) => !withKey.has(table));
  if (names.length === 0) return well("none");
  const more = names.length > MAX_NAMED ? ` and ${names.length - MAX_NAMED} more` : "";
  return warning(
    `a large UPDATE or DELETE there can delay replicas and a failover by minutes: ${names.slice(0, MAX_NAMED).join(", ")}${more}`,
    "ALTER TABLE ... ADD PRIMARY KEY (...)",
  );
}

/**
 * Members acknowledge commits only in a synchronous dataservice, so an operator's own semi-synchronous replication
 * cannot work in an asynchronous one.
 */
async function checkSemiSync({ ask, options, targets }: Checked): Promise<Verdict> {
  const trouble = readMetadata(options.dataDirectory).awaited > 0 ? null : await ownSemiSyncTrouble(ask);
  if (trouble === null || (await targets.among)?.durability !== "async") return well("as the dataservice says");
  const [variable, k] = trouble.names ?? [];
  return failing(
    `${trouble.detail}, but the dataservice is asynchronous: replicas that Interrex manages do not acknowledge commits`,
    `to keep commits synchronous: rex set durability sync ${k}. Otherwise: SET GLOBAL ${variable} = 0`,
  );
}

/** A promotion discards the TLS options that the server used as a replica, so the password file must contain them. */
function checkTls({ replica, version, options: { passwordFile, replicationUser } }: Checked): Verdict {
  const lines = linesOfReplica(replica, version);
  const isWritten = tlsIn(optionsOf(passwordFile, replicationUser)) !== null;
  if (isWritten || lines.length === 0) return well(isWritten ? "as server.password_file says" : "none");
  const remedy = `write to the group [${replicationUser}] of server.password_file, a line each: ${lines.join(", ")}`;
  return failing("this replica uses it, and would not after a failover", remedy);
}

const REPLICATES = "REPLICATION SLAVE";

async function checkReplicator({ targets: { replicator: target }, own, replica }: Checked): Promise<Verdict> {
  const connection = new ServerConnection(target);
  const ask = (sql: string) => connection.ask(sql, ANSWER_MS);
  try {
    const missing = await lacking(ask, [REPLICATES, ...own.copyRights]);
    if (missing.length === 0) return well(target.user);
    const remedy = await grant(ask, missing);
    return missing.includes(REPLICATES)
      ? failing(`${target.user} may not replicate`, remedy)
      : warning(`${target.user} may not copy this server, so no other member can be rebuilt from it`, remedy);
  } catch (error) {
    const found = `${target.user} cannot log in at the server's port: ${messageOf(error)}`;
    if (REFUSED_BY_SETTING.has(codeOf(error))) return failing(found);
    if (isTimeout(error)) return causedBy(error, failing(found, SERVER_TIMED_OUT.remedy));
    const delayS = Number(replica?.["SQL_Delay"] ?? 0);
    if (replica && delayS > 0 && isServerRefusal(error) && (await logsInUpstream(target, replica)))
      return warning(
        `${target.user} logs in on the primary, and not here yet: this replica applies changes with a delay of ${delayS} s`,
      );
    return failing(
      found,
      `write its password to the group [${target.user}] of server.password_file, in quotes; if there is no such account, create it on the primary`,
    );
  } finally {
    connection.discard();
  }
}

function logsInUpstream(target: ConnectionTarget, replica: Row): Promise<boolean> {
  const at = { host: textOf(replica["Master_Host"]), port: Number(replica["Master_Port"]) };
  const connection = new ServerConnection({ ...target, at });
  return connection
    .ask("DO 1", ANSWER_MS)
    .then(
      () => true,
      () => false,
    )
    .finally(() => connection.discard());
}
