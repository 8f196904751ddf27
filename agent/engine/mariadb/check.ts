/** What `rex agent --check` looks at on MariaDB alone. */
import type { EngineCheck } from "../engine.ts";
import { failing, warning, well } from "../check-result.ts";
import { parseGtids } from "./gtid.ts";
import type { OwnChecks } from "../binlog/check.ts";
import type { Ask } from "../binlog/conditions/table.ts";
import { reignOf } from "../binlog/replication/server-id.ts";
import { hasValue, isEnabled, type Row } from "../binlog/connection/connection.ts";
import { relayLogOf } from "../binlog/replication/status.ts";
import { logsNothing, startsReadOnly } from "../binlog/server/defaults.ts";
import { checkWriters } from "./accounts.ts";
import { checkCopies } from "./copy-source.ts";
import { namesRelayLog } from "./start.ts";

const TRIED = /^(?:10\.11|11\.8)\./;
/** Before these versions a replica could lose what it had acknowledged. */
const TOO_OLD = /^(?:[0-9]\.|10\.[0-9]\.|10\.10\.)/;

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

/**
 * The table that names the dataservice, made once on the primary and replicated from there: its row's id is for MariaDB
 * what the system identifier is for PostgreSQL. A promotion writes its timeline there, as the first entry of a reign.
 */
export const SERVICE_TABLE_SQL: readonly string[] = [
  "CREATE DATABASE IF NOT EXISTS interrex",
  "CREATE TABLE IF NOT EXISTS interrex.service (id BIGINT UNSIGNED PRIMARY KEY, timeline INT UNSIGNED NOT NULL) ENGINE=InnoDB",
  "INSERT INTO interrex.service SELECT UUID_SHORT(), 1 FROM DUAL WHERE NOT EXISTS (SELECT * FROM interrex.service)",
];

export const MARIADB_CHECKS: OwnChecks = {
  version: checkVersion,
  rights: RIGHTS,
  // The source's own agent makes a copy.
  copyRights: [],
  serviceTable: SERVICE_TABLE_SQL,
  empty: (options, defaults) => {
    const logs = logsNothing(defaults);
    return [
      logs === null ? well("log_bin", "on") : failing("log_bin", logs.found, logs.remedy),
      ...checkCopies(options),
    ];
  },
  running: async ({ ask, options, defaults, replica }) => [
    ...(await checkSettings(ask)),
    checkStart(defaults),
    checkRelayLog(defaults, replica),
    ...checkCopies(options),
    ...(await checkIds(ask)),
    await checkWriters(ask, options.user),
    await checkXa(ask),
    await checkPasswords(ask),
  ],
};

export function checkVersion(version: string): EngineCheck {
  if (!version.includes("MariaDB")) return failing("version", `${version} is not MariaDB`, "use MariaDB 10.11 or 11.8");
  if (TOO_OLD.test(version)) return failing("version", `${version} is too old`, "use MariaDB 10.11 or 11.8");
  if (!TRIED.test(version))
    return failing("version", `${version} was never tried with Interrex`, "use MariaDB 10.11 or 11.8");
  return well("version", version);
}

async function checkSettings(ask: Ask): Promise<EngineCheck[]> {
  const columns = Object.keys(SETTINGS).map((name) => `@@${name} AS ${name}`);
  const [row = {}] = await ask(`SELECT ${columns.join()}`);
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

const ONE_DOMAIN =
  "let all sessions write under one gtid_domain_id, purge the binary logs with the others, and run FLUSH BINARY LOGS DELETE_DOMAIN_ID=(N) on every member";

/** One domain, and a server id that no reign can have. */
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
    isReplicaOfReign
      ? failing(
          "server_id",
          `${String(row["id"])} is reserved for primaries`,
          "choose a smaller one, different on each member",
        )
      : well("server_id", String(row["id"])),
  ];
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
