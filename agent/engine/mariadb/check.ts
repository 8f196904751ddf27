/** The MariaDB-specific checks of `rex agent --check`. */
import { failing, type CheckFinding, warning, passing } from "../requirements.ts";
import { parseGtids } from "./gtid.ts";
import { type ServerCheckContext, type EngineChecks, LOG_BIN_CONFIGURED } from "../binlog/check.ts";
import { decodePrimaryTimeline } from "../binlog/replication/server-id.ts";
import { isEnabled } from "../binlog/connection/connection.ts";
import { getRelayLogBasename } from "../binlog/replication/status.ts";
import { findLoggingProblem, startsReadOnly } from "../binlog/server/defaults.ts";
import { checkWriters } from "./accounts.ts";
import { findWrongDomain } from "./conditions.ts";
import { COPY_REQUIREMENT } from "./copy-source.ts";
import { MARIADB_NEEDS } from "./needs.ts";
import { namesRelayLog } from "./start.ts";

/** The privileges that the agent needs. */
const PRIVILEGES = [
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
 * Creates the table that identifies the dataservice. It is created once on the primary, and replicated from there. The
 * id in its row plays the role of PostgreSQL's system identifier. A promotion writes its timeline there, as the first
 * transaction of the reign.
 */
export const SERVICE_TABLE_SQL: readonly string[] = [
  "CREATE DATABASE IF NOT EXISTS interrex",
  "CREATE TABLE IF NOT EXISTS interrex.service (id BIGINT UNSIGNED PRIMARY KEY, timeline INT UNSIGNED NOT NULL) ENGINE=InnoDB",
  "INSERT INTO interrex.service SELECT UUID_SHORT(), 1 FROM DUAL WHERE NOT EXISTS (SELECT * FROM interrex.service)",
];

export const MARIADB_CHECKS: EngineChecks = {
  needs: MARIADB_NEEDS,
  rights: PRIVILEGES,
  // A copy needs no privileges, because the source's own agent makes it.
  copyRights: [],
  serviceTable: SERVICE_TABLE_SQL,
  empty: [
    {
      ...LOG_BIN_CONFIGURED,
      evaluate: ({ defaults }, logs = findLoggingProblem(defaults)) =>
        logs ? failing(logs.found, logs.remedy) : passing("on"),
    },
    COPY_REQUIREMENT,
  ],
  running: [
    {
      code: "start-by-hand",
      line: "start by hand",
      must: "The option files have the server start read-only, and without replicating.",
      setup: "meets",
      evaluate: checkStart,
    },
    {
      code: "relay-log",
      line: "relay_log",
      must: "A start finds the relay log.",
      setup: "stops",
      evaluate: checkRelayLog,
    },
    COPY_REQUIREMENT,
    {
      code: "gtid-domains",
      line: "GTID domains",
      must: "There is one domain.",
      setup: "stops",
      sameAs: ["several-domains", "gtid-domain-id"],
      evaluate: checkDomains,
    },
    {
      code: "server-id",
      line: "server_id",
      must: "A replica has no primary's id.",
      setup: "stops",
      evaluate: checkServerId,
    },
    {
      code: "accounts-that-write-on-replicas",
      line: "accounts that write on replicas",
      must: "The agent may revoke `READ_ONLY ADMIN` on a replica.",
      evaluate: ({ query }) => checkWriters(query),
    },
    {
      code: "accounts-for-synchronous-commits",
      line: "accounts for synchronous commits",
      must: "No password validation refuses the accounts that the agent creates.",
      evaluate: checkPasswords,
    },
  ],
};

/**
 * Checks that the option files make the server start read-only. Otherwise it would accept writes when something other
 * than the agent starts it. Spec: OPEN-4
 */
function checkStart({ defaults }: ServerCheckContext): CheckFinding {
  if (startsReadOnly(defaults)) return passing("the server starts read-only");
  const remedy = "write read_only = 1 and skip_slave_start = 1 to an option file that is read after all others";
  return failing("the server would accept writes, or replicate, when something else than the agent starts it", remedy);
}

/**
 * Checks that the server would still find its relay log after a restart by the agent. It would not if the option files
 * set only `relay-log-index`, which does not determine the names of the log files.
 */
export function checkRelayLog({ defaults, replica }: Pick<ServerCheckContext, "defaults" | "replica">): CheckFinding {
  const used = getRelayLogBasename(replica) || "relay";
  if (namesRelayLog(defaults) || !defaults.has("relay-log-index")) return passing(used);
  const found = "after a restart by the agent this server would not find what it has received";
  return failing(found, `write relay_log = ${used} to the server's option file`);
}

const ONE_DOMAIN =
  "let all sessions write under one gtid_domain_id, purge the binary logs with the others, and run FLUSH BINARY LOGS DELETE_DOMAIN_ID=(N) on every member";

async function checkDomains({ query }: ServerCheckContext): Promise<CheckFinding> {
  const [row = {}] = await query("SELECT @@gtid_domain_id AS domain, @@gtid_binlog_pos AS position");
  const domains = parseGtids(String(row["position"])).map(({ domain }) => domain);
  if (domains.length > 1) return failing(`there are ${domains.length}: ${domains.join(", ")}`, ONE_DOMAIN);
  const wrong = findWrongDomain(Number(row["domain"]), String(row["position"]));
  return wrong ? failing(wrong.found, wrong.remedy) : passing("one");
}

async function checkServerId({ query }: ServerCheckContext): Promise<CheckFinding> {
  const [{ id, ro } = {}] = await query("SELECT @@server_id AS id, @@read_only AS ro");
  if (!isEnabled(ro) || decodePrimaryTimeline(Number(id)) === null) return passing(String(id));
  return failing(`${String(id)} is reserved for primaries`, "choose a smaller one, different on each member");
}

/**
 * Warns if strict password validation would keep the agent from creating the accounts of members that acknowledge
 * commits. The agent creates them from the password hash of the common replication account, and strict validation
 * rejects a hash.
 */
async function checkPasswords({ query }: ServerCheckContext): Promise<CheckFinding> {
  const rows = await query(
    `SELECT plugin_name AS name FROM information_schema.plugins
     WHERE plugin_type = 'PASSWORD VALIDATION' AND plugin_status = 'ACTIVE' AND @@strict_password_validation = 1`,
  );
  if (rows.length === 0) return passing("can be made");
  const found = `${rows.map((row) => String(row["name"])).join(", ")} refuses them, and \`set durability sync\` waits for ever`;
  return warning(
    found,
    "write strict_password_validation = 0 to the option file, and run SET GLOBAL strict_password_validation = 0",
  );
}
