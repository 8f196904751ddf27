/** The server's part of `rex agent --check`. Changes nothing. */
import { Deadline } from "../../os/deadline.ts";
import type { EngineCheck } from "../engine.ts";
import { failing, warning, well } from "../check-result.ts";
import { parseGtids } from "./gtid.ts";
import { reignOf } from "../binlog/replication/server-id.ts";
import { checkConditions } from "../binlog/conditions/watch.ts";
import {
  codeOf,
  type ConnectionTarget,
  hasValue,
  isEnabled,
  type Row,
  ServerConnection,
} from "../binlog/connection/connection.ts";
import { optionsOf } from "../binlog/connection/option-file.ts";
import { tlsIn } from "../binlog/connection/tls.ts";
import { linesOfReplica } from "../binlog/replication/tls-clause.ts";
import type { Dialect } from "../binlog/dialect.ts";
import type { BinlogOptions } from "../binlog/options.ts";
import { checkFilesOutside } from "../binlog/rebuild/outside.ts";
import { checkConnections } from "../binlog/replication/named-connections.ts";
import { relayLogOf } from "../binlog/replication/status.ts";
import { logsNothing, readDefaults, startsReadOnly } from "../binlog/server/defaults.ts";
import { grant, checkWriters } from "./accounts.ts";
import { checkCopies } from "./copy-source.ts";
import { namesRelayLog } from "./start.ts";
import { isWithoutTables } from "../binlog/server/metadata.ts";

const ANSWER_MS = 3_000;
/** With many tables the server takes long to say what they are like, and the whole check must not time out for that. */
const TABLES_MS = 4_000;
const TRIED = /^(?:10\.11|11\.8)\./;
/** Before these versions a replica could lose what it had acknowledged. */
const TOO_OLD = /^(?:[0-9]\.|10\.[0-9]\.|10\.10\.)/;
const NO_SUCH_TABLE = 1_146;
const NO_SUCH_DATABASE = 1_049;
const MAX_NAMED = 5;

/** The settings that take a restart, and what each must be. The others are conditions: see `conditions/`. */
const SETTINGS: Readonly<Record<string, string>> = {
  log_bin: "1",
  log_slave_updates: "1",
  relay_log_recovery: "0",
  // The agent reads the log of a dead server, and what a replica has received.
  encrypt_binlog: "0",
};

/** The rights that the agent uses. */
const RIGHTS = [
  "PROCESS",
  "RELOAD",
  "BINLOG MONITOR",
  "SLAVE MONITOR",
  "CONNECTION ADMIN",
  "READ_ONLY ADMIN",
  "REPLICATION SLAVE ADMIN",
  "REPLICATION MASTER ADMIN",
  "BINLOG ADMIN",
  "BINLOG REPLAY",
  "CREATE USER",
  "DROP",
] as const;

export async function checkServer(
  options: BinlogOptions,
  { own, replicator }: { own: ConnectionTarget; replicator: ConnectionTarget },
  dialect: Dialect,
): Promise<EngineCheck[]> {
  if (isWithoutTables(options.dataDirectory)) return checkEmpty(options);
  const connection = new ServerConnection(own);
  let rights: EngineCheck | undefined;
  try {
    const ask = (sql: string) => connection.ask(sql, ANSWER_MS);
    const [version] = await ask("SELECT @@version AS value");
    rights = await checkRights(ask);
    const defaults = await readDefaults(options, new Deadline(ANSWER_MS));
    const [slave] = await ask("SHOW SLAVE STATUS");
    return [
      checkVersion(String(version?.["value"])),
      ...checkSettings(
        await ask(
          `SELECT ${Object.keys(SETTINGS)
            .map((name) => `@@${name} AS ${name}`)
            .join()}`,
        ),
      ),
      checkStart(defaults),
      checkRelayLog(defaults, slave),
      ...checkFilesOutside(options, defaults),
      ...checkCopies(options),
      await checkTable(ask),
      ...(await checkIds(ask)),
      ...(await checkConditions(ask, dialect, options)),
      rights,
      await checkWriters(ask, options.user),
      await checkXa(ask),
      checkTls(slave, String(version?.["value"]), options),
      await checkPasswords(ask),
      await checkReplicator(replicator),
      await checkTables((sql) => connection.ask(sql, TABLES_MS)).catch(tablesUnknown),
    ];
  } catch (error) {
    // Other queries need these rights.
    if (rights?.ok === false) return [rights];
    const found = `${options.user} cannot ask the server: ${error instanceof Error ? error.message : String(error)}`;
    return [failing("server", found, "start the server, or correct server.user and server.password_file")];
  } finally {
    connection.discard();
  }
}

type Ask = (sql: string) => Promise<Row[]>;

/** A server that gets its data from another member. */
async function checkEmpty(options: BinlogOptions): Promise<EngineCheck[]> {
  const { applicationName, dataDirectory } = options;
  const remedy = `when the agent runs: rex datasource ${applicationName} provision`;
  const isEmpty = `${dataDirectory} is empty, and is filled by a copy of another member`;
  const defaults = await readDefaults(options, new Deadline(ANSWER_MS));
  const logs = logsNothing(defaults);
  return [
    failing("data directory", isEmpty, remedy),
    logs === null ? well("log_bin", "on") : failing("log_bin", logs.found, logs.remedy),
    ...checkFilesOutside(options, defaults),
    ...checkCopies(options),
  ];
}

export function checkVersion(version: string): EngineCheck {
  if (!version.includes("MariaDB")) return failing("version", `${version} is not MariaDB`, "use MariaDB 10.11 or 11.8");
  if (TOO_OLD.test(version)) return failing("version", `${version} is too old`, "use MariaDB 10.11 or 11.8");
  if (!TRIED.test(version))
    return failing("version", `${version} was never tried with Interrex`, "use MariaDB 10.11 or 11.8");
  return well("version", version);
}

function checkSettings([row = {}]: Row[]): EngineCheck[] {
  return Object.entries(SETTINGS).map(([name, wanted]) => {
    const found = String(row[name]);
    if (hasValue(found, wanted)) return well(name, found);
    return failing(
      name,
      `it is ${found}`,
      `write ${name} = ${name === "log_bin" ? "binlog" : wanted} to the server's option file, and restart it`,
    );
  });
}

/** Spec: OPEN-4 */
function checkStart(defaults: ReadonlyMap<string, string>): EngineCheck {
  const name = "start by hand";
  if (startsReadOnly(defaults)) return well(name, "the server starts read-only");
  const remedy = "write read_only = 1 and skip_slave_start = 1 to an option file that is read after all others";
  return failing(
    name,
    "the server would accept writes, or replicate, when something else than the agent starts it",
    remedy,
  );
}

/** A start must find what a replica has received. The name of the index alone does not say what its files are called. */
export function checkRelayLog(defaults: ReadonlyMap<string, string>, slave: Row | undefined): EngineCheck {
  const name = "relay_log";
  const used = relayLogOf(slave) || "relay";
  if (namesRelayLog(defaults) || !defaults.has("relay-log-index")) return well(name, used);
  const found = "after a restart by the agent this server would not find what it has received";
  return failing(name, found, `write relay_log = ${used} to the server's option file`);
}

async function checkTable(ask: Ask): Promise<EngineCheck> {
  const name = "interrex.service";
  const remedy = `run this on the primary: ${SERVICE_TABLE_SQL.join("; ")}`;
  try {
    const rows = await ask("SELECT id FROM interrex.service");
    return rows.length === 1
      ? well(name, `dataservice ${String(rows[0]?.["id"])}`)
      : failing(name, "it has no row", remedy);
  } catch (error) {
    if (codeOf(error) !== NO_SUCH_TABLE && codeOf(error) !== NO_SUCH_DATABASE) throw error;
    return failing(name, "it is not there, and names the dataservice", remedy);
  }
}

const ONE_DOMAIN =
  "let all sessions write under one gtid_domain_id, purge the binary logs with the others, and run FLUSH BINARY LOGS DELETE_DOMAIN_ID=(N) on every member";

/** One domain, one upstream, and a server id that no reign can have. */
async function checkIds(ask: Ask): Promise<EngineCheck[]> {
  const [row = {}] = await ask(
    "SELECT @@server_id AS id, @@gtid_domain_id AS domain, @@gtid_binlog_state AS state, @@read_only AS ro",
  );
  const domains = new Set([...parseGtids(String(row["state"])).map(({ domain }) => domain), Number(row["domain"])]);
  const isReplicaOfReign = isEnabled(row["ro"]) && reignOf(Number(row["id"])) !== null;
  return [
    domains.size === 1
      ? well("GTID domains", "one")
      : failing("GTID domains", `there are ${domains.size}: ${[...domains].join(", ")}`, ONE_DOMAIN),
    await checkConnections(ask, "mariadb"),
    isReplicaOfReign
      ? failing(
          "server_id",
          `${String(row["id"])} is reserved for primaries`,
          "choose a smaller one, different on each member",
        )
      : well("server_id", String(row["id"])),
  ];
}

async function checkRights(ask: Ask): Promise<EngineCheck> {
  const rows = await ask(
    "SELECT privilege_type AS name FROM information_schema.user_privileges WHERE grantee = CONCAT('''', REPLACE(CURRENT_USER(), '@', '''@'''), '''')",
  );
  const had = new Set(rows.map((row) => String(row["name"])));
  const missing = RIGHTS.filter((right) => !had.has(right));
  if (missing.length === 0) return well("rights of the agent", "all that it needs");
  return failing("rights of the agent", `it lacks ${missing.join(", ")}`, await grant(ask, missing));
}

/** The server answers `XA PREPARE` without waiting for a replica. */
async function checkXa(ask: Ask): Promise<EngineCheck> {
  const name = "XA transactions";
  const [row] = await ask("SHOW GLOBAL STATUS LIKE 'Com_xa_prepare'");
  const count = Number(row?.["Value"] ?? 0);
  if (count === 0) return well(name, "none since the server's start");
  const found = `${count} prepared since the server's start, and a failover can lose one that is prepared and not committed, also with synchronous durability`;
  return warning(name, found, "after a failover, compare XA RECOVER with the transaction manager's log");
}

/** Members that acknowledge commits get accounts of their own, with the password of the common one in the form that the server keeps. */
async function checkPasswords(ask: Ask): Promise<EngineCheck> {
  const name = "accounts for synchronous commits";
  const rows = await ask(
    `SELECT plugin_name AS name FROM information_schema.plugins
     WHERE plugin_type = 'PASSWORD VALIDATION' AND plugin_status = 'ACTIVE' AND @@strict_password_validation = 1`,
  );
  if (rows.length === 0) return well(name, "can be made");
  const found = `${rows.map((row) => String(row["name"])).join(", ")} refuses them, and \`set durability sync\` waits for ever`;
  return warning(
    name,
    found,
    "write strict_password_validation = 0 to the option file, and run SET GLOBAL strict_password_validation = 0",
  );
}

/**
 * MEMORY tables are among them. A replica that has restarted lacks their rows, and logs that under a GTID of its own when
 * somebody reads such a table. If the agent opened them first without logging that, the next DELETE of a lost row would
 * still end replication.
 */
async function checkTables(ask: Ask): Promise<EngineCheck> {
  const name = "tables without transactions";
  const rows = await ask(
    `SELECT CONCAT(table_schema, '.', table_name) AS name FROM information_schema.tables
     WHERE table_type = 'BASE TABLE' AND engine <> 'InnoDB'
       AND table_schema NOT IN ('mysql', 'sys', 'performance_schema', 'information_schema') LIMIT ${MAX_NAMED}`,
  );
  if (rows.length === 0) return well(name, "none");
  const names = rows.map((row) => String(row["name"]));
  const found = `after a crash, and MEMORY tables after each restart, they can differ on each member: ${names.join(", ")}`;
  return warning(name, found, "ALTER TABLE ... ENGINE=InnoDB");
}

function tablesUnknown(error: unknown): EngineCheck {
  return warning("tables without transactions", `not known: ${error instanceof Error ? error.message : String(error)}`);
}

/** A primary forgets how it logged in as a replica, so the file must say that. */
function checkTls(
  slave: Row | undefined,
  version: string,
  { passwordFile, replicationUser }: BinlogOptions,
): EngineCheck {
  const name = "TLS between the servers";
  const lines = linesOfReplica(slave, version);
  const isWritten = tlsIn(optionsOf(passwordFile, replicationUser)) !== null;
  if (isWritten || lines.length === 0) return well(name, isWritten ? "as server.password_file says" : "none");
  const remedy = `write to the group [${replicationUser}] of server.password_file, a line each: ${lines.join(", ")}`;
  return failing(name, "this replica uses it, and would not after a failover", remedy);
}

async function checkReplicator(target: ConnectionTarget): Promise<EngineCheck> {
  const name = "replication account";
  const connection = new ServerConnection(target);
  try {
    const grants = await connection.ask("SHOW GRANTS", ANSWER_MS);
    const text = grants.flatMap((row) => Object.values(row)).join(" ");
    if (/REPLICATION SLAVE(?! ADMIN)|ALL PRIVILEGES/.test(text)) return well(name, target.user);
    const remedy = await grant((sql) => connection.ask(sql, ANSWER_MS), ["REPLICATION SLAVE"]);
    return failing(name, `${target.user} may not replicate`, remedy);
  } catch (error) {
    const found = `${target.user} cannot log in at the server's port: ${error instanceof Error ? error.message : String(error)}`;
    return failing(
      name,
      found,
      `write its password to the group [${target.user}] of server.password_file, in quotes; if there is no such account, create it on the primary`,
    );
  } finally {
    connection.discard();
  }
}

/**
 * The table that names the dataservice, made once on the primary and replicated from there: its row's id is for MariaDB
 * what the system identifier is for PostgreSQL. A promotion writes its timeline there, as the first entry of a reign.
 */
export const SERVICE_TABLE_SQL: readonly string[] = [
  "CREATE DATABASE IF NOT EXISTS interrex",
  "CREATE TABLE IF NOT EXISTS interrex.service (id BIGINT UNSIGNED PRIMARY KEY, timeline INT UNSIGNED NOT NULL) ENGINE=InnoDB",
  "INSERT INTO interrex.service SELECT UUID_SHORT(), 1 FROM DUAL WHERE NOT EXISTS (SELECT * FROM interrex.service)",
];
